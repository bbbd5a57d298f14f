"""service: Redis in L1 behind a line of 100M, without shaping, with static HTB and with netqos.

The client is redis-benchmark on the far side of the line. docs/benchmarks.md describes the cases.
"""

from __future__ import annotations

import csv
import shutil
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from bench import baseline
from bench.figures import Figure
from bench.line import add_line
from bench.options import Options, say
from bench.shapers import M, running
from netqos.errors import Unsupported
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from testbed.waiting import wait_until

UPLOADS, SMALL_PACKETS, LARGE_RESPONSE = (
    "beside eight uploads",
    "beside small packets",
    "1 MB at a limit of 10M",
)
UNSHAPED, STATIC = "no shaping", "static HTB"

_BACKENDS = {"netqos tc": "tc", "netqos ebpf": "ebpf"}
_LINE_BPS, _TOTAL_BPS, _LIMIT_BPS = 100 * M, 98 * M, 10 * M
_LINE_PACKETS, _FLOOD_PACKETS, _POD_PACKETS = 12_000, 29_000, 3_000
_FLOOD = Datagrams(rate_bps=_FLOOD_PACKETS * 64 * 8, payload=22, segments=1)  # frames of 64 bytes
_MEASURED_S = 3
_KEY, _PORT = "value", 6379

Results = Mapping[tuple[str, str], float]
"""Measured values by name and unit."""


@dataclass(frozen=True, slots=True)
class Case:
    """A load, and the shaper that it runs under."""

    load: str
    shaper: str

    def __str__(self) -> str:
        return f"{self.load}, {self.shaper}"


def service(options: Options) -> list[Figure]:
    """Measure Redis's request rate and latency in each case."""
    loads, shapers = (UPLOADS, SMALL_PACKETS, LARGE_RESPONSE), (UNSHAPED, STATIC, *_BACKENDS)
    figures: list[Figure] = []
    for case in options.chosen(Case(load, shaper) for load in loads for shaper in shapers):
        say(str(case))
        runs = _measure(case, options.runs)
        figures += (
            Figure(
                bench="service",
                what=f"{case}: {name}",
                unit=unit,
                runs=tuple(run[name, unit] for run in runs),
            )
            for name, unit in runs[0]
        )
    return figures


def _measure(case: Case, runs: int) -> list[Results]:
    with Rig(pods=("redis", "batch"), network=Network(hop=True)) as rig, Traffic(rig) as traffic:
        add_line(rig, _LINE_BPS, queue_ms=50)
        _start_redis(rig, value_bytes=M if case.load == LARGE_RESPONSE else 4000)
        with _shaped(rig, case):
            if case.load == LARGE_RESPONSE:
                return [_after_a_pause(rig) for _ in range(runs)]
            if case.load == UPLOADS:
                traffic.tcp("batch", streams=8).start()
            else:
                _limit_line_packets(rig)
                traffic.udp("batch", _FLOOD).start()
            time.sleep(1)
            # redis-benchmark takes a number of requests, not a duration.
            requests = max(round(_get(rig, requests=60)["rps"] * _MEASURED_S), 100)
            results = [_get(rig, requests=requests) for _ in range(runs)]
    return [
        {("requests", "1/s"): result["rps"], ("p99", "ms"): result["p99_latency_ms"]} for result in results
    ]


def _after_a_pause(rig: Rig) -> Results:
    """Time one whole response. redis-benchmark stops its clock at the first byte."""
    time.sleep(1)
    with rig.wire.entered():
        client = socket.create_connection((rig.pod("redis").address, _PORT), timeout=30)
    with client, client.makefile("rb") as reply:
        start_s = time.monotonic()
        client.sendall(f"get {_KEY}\r\n".encode())
        reply.read(int(reply.readline().removeprefix(b"$")))
        return {("response", "ms"): (time.monotonic() - start_s) * 1000}


def _start_redis(rig: Rig, *, value_bytes: int) -> None:
    """Start a server with one value. Debian's package redis-server adds only this link, and a running service."""
    program, server, pod = shutil.which("redis-check-rdb"), rig.folder / "redis-server", rig.pod("redis")
    if program is None:
        raise Unsupported("Redis is not installed", hint="apt-get install redis-tools")
    server.symlink_to(program)
    pod.popen(
        [str(server), "--bind", pod.address, "--protected-mode", "no", "--save", "", "--dir", str(rig.folder)]
    )
    store = ["redis-cli", "-h", pod.address, "setrange", _KEY, str(value_bytes - 1), "x"]
    wait_until(lambda: rig.wire.run(store, check=False).stdout.strip() == str(value_bytes))


def _get(rig: Rig, *, requests: int) -> dict[str, float]:
    command = f"redis-benchmark -h {rig.pod('redis').address} -n {requests} -c 4 --csv get {_KEY}"
    (row,) = csv.DictReader(rig.wire.run(command.split(), timeout_s=300).stdout.splitlines())
    return {name: float(value) for name, value in row.items() if name != "test"}


def _limit_line_packets(rig: Rig) -> None:
    """Drop the node's packets beyond the line's packet rate. A provider counts segments, so turn GSO off."""
    rig.node.run(["ip", "link", "set", rig.uplink, "gso_max_segs", "1"])
    rule = f"limit rate over {_LINE_PACKETS}/second burst {_LINE_PACKETS // 100} packets drop"
    chain = f"chain packets {{ type filter hook prerouting priority raw; {rule}; }}"
    rig.wire.run(["nft", "-f", "-"], text=f"table inet line {{\n{chain}\n}}\n")


@contextmanager
def _shaped(rig: Rig, case: Case) -> Iterator[None]:
    limit_bps = _LIMIT_BPS if case.load == LARGE_RESPONSE else None
    if case.shaper == STATIC:
        leaves = {rig.pod("redis").address: (Level.L1, limit_bps), rig.pod("batch").address: (Level.L2, None)}
        bands = PerLevel(40, 30, 30).map(
            lambda share: Band(guarantee_bps=_TOTAL_BPS * share // 100, ceiling_bps=_TOTAL_BPS)
        )
        baseline.install_on_uplink(rig, leaves, total_bps=_TOTAL_BPS, bands=bands, direction=Direction.TX)
    if case.shaper not in _BACKENDS:
        yield
        return
    limits = {"egress": limit_bps, "egressBurst": "2M"} if limit_bps else {}
    levels = {"l2": {"txPodPacketRate": _POD_PACKETS}} if case.load == SMALL_PACKETS else {}
    config = {
        "node": {"bandwidth": {"tx": _TOTAL_BPS, "rx": _TOTAL_BPS}},
        "policy": {"enable": True, "levels": levels},
        "workloads": [workload(rig, "redis", Level.L1, limits=limits), workload(rig, "batch", Level.L2)],
    }
    with backend_sections(_BACKENDS[case.shaper]) as sections, running(rig, config | sections):
        yield
