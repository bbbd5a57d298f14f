"""Redis behind a line of 100M, in the two cases that need a setting: a packet rate, and a burst."""

from __future__ import annotations

import time

from bench.service import redis
from bench.service.shapers import Setup, shaped
from netqos.model.levels import Level
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from netqos.testing.states import M
from testbed.namespaces.hop_line import add_line

_LEVELS = {redis.POD: Level.L1, "batch": Level.L2}
_LINE_BPS = 100 * M
_TOTAL_BPS = 98 * M
_LIMIT_BPS = 10 * M
_LINE_PACKETS = 12_000
_FLOOD_PACKETS = 29_000
_POD_PACKETS = 3_000
_FLOOD = Datagrams(rate_bps=_FLOOD_PACKETS * 64 * 8, payload=22, segments=1)  # frames of 64 bytes
_VALUE_BYTES = 4000
_MEASURED_S = 3


def beside_small_packets(shaper: str) -> dict[tuple[str, str], float]:
    """Measure the request rate while a batch pod exhausts the line's packet allowance."""
    setup = Setup(
        total_bps=_TOTAL_BPS, levels=_LEVELS, level_settings={"l2": {"txPodPacketRate": _POD_PACKETS}}
    )
    with Rig(pods=tuple(_LEVELS), network=Network(hop=True)) as rig, Traffic(rig) as traffic:
        add_line(rig, _LINE_BPS, queue_ms=50)
        redis.start(rig, _VALUE_BYTES)
        with shaped(rig, shaper, setup):
            _limit_line_packets(rig)
            traffic.udp("batch", _FLOOD).start()
            time.sleep(1)
            # redis-benchmark takes a number of requests, not a duration.
            requests = max(round(redis.benchmark(rig, _VALUE_BYTES, requests=60)["rps"] * _MEASURED_S), 100)
            result = redis.benchmark(rig, _VALUE_BYTES, requests=requests)
    return {("requests", "1/s"): result["rps"], ("p99", "ms"): result["p99_latency_ms"]}


def large_response(shaper: str) -> dict[tuple[str, str], float]:
    """Time one response of 1 MB under a limit, after a pause."""
    setup = Setup(total_bps=_TOTAL_BPS, levels=_LEVELS, burst="2M", limits_bps={redis.POD: _LIMIT_BPS})
    with Rig(pods=tuple(_LEVELS), network=Network(hop=True)) as rig:
        add_line(rig, _LINE_BPS, queue_ms=50)
        redis.start(rig, M)
        with shaped(rig, shaper, setup):
            time.sleep(1)
            return {("response", "ms"): redis.time_once(rig, redis.read(M)) * 1000}


def _limit_line_packets(rig: Rig) -> None:
    """Drop the node's packets beyond the line's packet rate. A provider counts segments, so turn GSO off."""
    rig.node.run(["ip", "link", "set", rig.uplink, "gso_max_segs", "1"])
    rule = f"limit rate over {_LINE_PACKETS}/second burst {_LINE_PACKETS // 100} packets drop"
    chain = f"chain packets {{ type filter hook prerouting priority raw; {rule}; }}"
    rig.wire.run(["nft", "-f", "-"], text=f"table inet line {{\n{chain}\n}}\n")
