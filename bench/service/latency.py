"""Redis's response times beside the uploads and downloads of batch pods, behind a line with a queue of 20 ms."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass

from bench.line import add_line
from bench.service import redis
from bench.service.shapers import Setup, shaped
from bench.shapers import M
from netqos.model.levels import Level
from netqos.model.quantities import format_bandwidth
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.features import find
from testbed.namespaces.batchjobs import Job, batch_job

ADDED, USE = ("1 kB read, p95 above the empty line's", "ms"), ("use of the line", "%")

_BATCH_PODS = ("batch1", "batch2", "batch3", "batch4")
_SMALL_BYTES, _LARGE_BYTES = 1000, 32_000
_SMALL_READ = "1 kB read"
_REQUESTS = {
    _SMALL_READ: (redis.read(_SMALL_BYTES), 0.01),
    "32 kB read": (redis.read(_LARGE_BYTES), 0.05),
    "32 kB write": (redis.write(_LARGE_BYTES), 0.05),
}
"""Each client's request, and its pause in seconds."""
_EMPTY_S, _SETTLE_S, _MEASURED_S = 1, 3, 5
_HEADER_BYTES, _SEGMENT_BYTES = 66, 1448


@dataclass(frozen=True, slots=True)
class Load:
    """A job, the line that it fills, and the level of its pods."""

    line_bps: int
    job: Job
    level: Level = Level.L2

    def __str__(self) -> str:
        job = self.job
        kind = "uploads" if job.is_upload else "downloads"
        if job.object_bytes:
            kind = f"fetches of {job.object_bytes / M:g} MB"
        return f"{format_bandwidth(self.line_bps)}, {job.flows} {job.congestion} {kind} in {self.level.name}"


def loads(line_bps: int, congestion: str) -> list[Load]:
    """Return the loads for one line and congestion control."""
    uploads = Job(8, congestion, is_upload=True)
    downloads = [Job(flows, congestion) for flows in (8, 64, 256)]
    fetches = [Job(32, congestion, size) for size in (M // 2, M, 8 * M)]
    return [
        Load(line_bps, uploads, Level.L1),
        *(Load(line_bps, job) for job in (uploads, *downloads, *fetches)),
    ]


def beside(load: Load, shaper: str) -> dict[tuple[str, str], float]:
    """Time the requests on the empty line, and again from 3 s after the load's start."""
    levels = {redis.POD: Level.L1} | dict.fromkeys(_BATCH_PODS, load.level)
    with Rig(pods=tuple(levels), network=Network(hop=True)) as rig:
        # netem's stand-in is a process, which cannot carry 1G.
        add_line(rig, load.line_bps, delay_ms=1 if find("netem").is_present else 0)
        redis.start(rig, _SMALL_BYTES, _LARGE_BYTES)
        with shaped(rig, shaper, Setup(total_bps=load.line_bps * 98 // 100, levels=levels)):
            return _measure(rig, load)


def _measure(rig: Rig, load: Load) -> dict[tuple[str, str], float]:
    loaded_s = time.monotonic() + _EMPTY_S
    start_s = loaded_s + _SETTLE_S
    end_s = start_s + _MEASURED_S
    clients = {
        name: rig.wire.fork(redis.time_requests, rig, request, pause_s=pause_s, until_s=end_s)
        for name, (request, pause_s) in _REQUESTS.items()
    }
    time.sleep(_EMPTY_S)
    with batch_job(load.job, [rig.pod(name) for name in _BATCH_PODS], rig.wire):
        time.sleep(_SETTLE_S)
        before, before_s = _delivered_bits(rig, load), time.monotonic()
        delays = {name: client.result() for name, client in clients.items()}
        rate_bps = (_delivered_bits(rig, load) - before) / (time.monotonic() - before_s)
    p95_ms = {name: 1000 * timed.between(start_s, end_s).percentile_s(95) for name, timed in delays.items()}
    return {
        **{(f"{name}, p95", "ms"): value for name, value in p95_ms.items()},
        ADDED: p95_ms[_SMALL_READ] - 1000 * delays[_SMALL_READ].between(0, loaded_s).percentile_s(95),
        USE: 100 * rate_bps / load.line_bps,
    }


def _delivered_bits(rig: Rig, load: Load) -> float:
    """Count what has reached the load's far side, in full frames. A veth counts a GSO packet's headers once."""
    namespace, side = (rig.wire, "rx") if load.job.is_upload else (rig.node, "tx")
    links = json.loads(namespace.run(["ip", "-json", "-statistics", "link", "show", "type", "veth"]).stdout)
    counters = [link["stats64"][side] for link in links if link["ifname"] != rig.uplink]
    payload: int = sum(counter["bytes"] - _HEADER_BYTES * counter["packets"] for counter in counters)
    return 8 * payload * (1 + _HEADER_BYTES / _SEGMENT_BYTES)
