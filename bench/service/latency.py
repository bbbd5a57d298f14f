"""Redis's response times beside the uploads and downloads of batch pods, behind a line with a queue of 20 ms."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from bench.harness import crowd
from bench.service import redis
from bench.service.shapers import Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from netqos.rig.node import Rig
from netqos.rig.probes import Delays
from netqos.testing.states import M
from testbed.features import find
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.hop_line import add_line, network_for, set_path_mtu

Quantity = tuple[str, str]
"""A name and a unit."""

USE = ("use of the line", "%")

BATCH_PODS = ("batch1", "batch2", "batch3", "batch4")
_SMALL_BYTES = 1000
_LARGE_BYTES = 32_000
SMALL_READ = "1 kB read"
REQUESTS = {
    SMALL_READ: (redis.read(_SMALL_BYTES), 0.01),
    "32 kB read": (redis.read(_LARGE_BYTES), 0.05),
    "32 kB write": (redis.write(_LARGE_BYTES), 0.05),
}
"""Each client's request, and its pause in seconds."""
STARTED_S = 4
"""Long enough for the daemon to finish starting, and then for a p95 of the large requests on the empty line."""
_SETTLE_S = 3
_MEASURED_S = 5
_MAX_EMPTY_S = 2
"""Earlier requests on the empty line are a warm-up."""
_HEADER_BYTES = 66
_SEGMENT_BYTES = 1448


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


def beside(load: Load, shaper: str) -> dict[Quantity, float]:
    """Measure Redis beside four pods that share the load's job."""
    with node(load.line_bps, shaper, dict.fromkeys(BATCH_PODS, load.level)) as rig:
        timings = time_beside(rig, load.job, BATCH_PODS)
    return timings.figures(load.line_bps, added=[SMALL_READ])


def on_a_faster_line(load: Load, shaper: str) -> dict[Quantity, float]:
    """Measure the same with a line ten times as fast, where downloads queue nowhere and headroom only costs."""
    levels = {redis.POD: Level.L1} | dict.fromkeys(BATCH_PODS, load.level)
    setup = Setup(total_bps=total_for(load.line_bps), levels=levels)
    with node_with(10 * load.line_bps, shaper, setup) as rig:
        timings = time_beside(rig, load.job, BATCH_PODS, empty_s=STARTED_S)
    return timings.figures(load.line_bps, added=[SMALL_READ])


def added_p95(request: str) -> Quantity:
    """Name the time by which the load slows a request."""
    return f"{request}, p95 above the empty line's", "ms"


@dataclass(frozen=True, slots=True, kw_only=True)
class Timings:
    """Each request's times on the empty line and beside a job, and the rate in the job's direction."""

    empty: Mapping[str, Delays]
    loaded: Mapping[str, Delays]
    rate_bps: float

    def figures(self, line_bps: int, *, added: Sequence[str]) -> dict[Quantity, float]:
        """Return each request's p95, its increase for the requests in `added`, and the use of the line."""
        p95_ms = {name: 1000 * delays.percentile_s(95) for name, delays in self.loaded.items()}
        return {
            **{(f"{name}, p95", "ms"): value for name, value in p95_ms.items()},
            **{added_p95(name): p95_ms[name] - 1000 * self.empty[name].percentile_s(95) for name in added},
            USE: 100 * self.rate_bps / line_bps,
        }


def total_for(line_bps: int) -> int:
    """Return the shapers' total, which leaves 2% of the line free."""
    return line_bps * 98 // 100


def node(
    line_bps: int,
    shaper: str,
    levels: Mapping[str, Level],
    *,
    crowd_pods: int = 0,
    limits_bps: Mapping[str, int] | None = None,
) -> AbstractContextManager[Rig]:
    """Provide a shaped node with Redis in L1, the pods of `levels`, and a crowd."""
    setup = Setup(
        total_bps=total_for(line_bps),
        levels={redis.POD: Level.L1, **levels},
        crowd_pods=crowd_pods,
        limits_bps=limits_bps or {},
    )
    return node_with(line_bps, shaper, setup)


@contextmanager
def node_with(line_bps: int, shaper: str, setup: Setup, *, mtu: int | None = None) -> Iterator[Rig]:
    """Provide a shaped node with the pods of `setup`, which include Redis's. `mtu` applies to the whole path."""
    with Rig(pods=tuple(setup.levels), network=network_for(line_bps)) as rig:
        if mtu:
            set_path_mtu(rig, mtu)
        # netem's stand-in is a process, which cannot carry 1G.
        add_line(rig, line_bps, delay_ms=1 if find("netem").is_present else 0)
        if setup.crowd_pods:
            rig.add_pod(crowd.NAME)
            crowd.add_devices(rig, setup.crowd_pods)
        redis.start(rig, _SMALL_BYTES, _LARGE_BYTES)
        with shaped(rig, shaper, setup):
            yield rig


def time_beside(rig: Rig, job: Job, pods: Sequence[str], *, empty_s: float = 1) -> Timings:
    """Time the requests on the empty line, and again from 3 s after these pods, or else the host, start the job."""
    loaded_s = time.monotonic() + empty_s
    start_s = loaded_s + _SETTLE_S
    end_s = start_s + _MEASURED_S
    clients = {
        name: rig.wire.fork(redis.time_requests, rig, request, pause_s=pause_s, until_s=end_s)
        for name, (request, pause_s) in REQUESTS.items()
    }
    time.sleep(empty_s)
    with batch_job(job, [rig.pod(name) for name in pods] or [rig.node], rig.wire):
        time.sleep(_SETTLE_S)
        before = _delivered_bits(rig, job, is_hosts=not pods)
        before_s = time.monotonic()
        delays = {name: client.result() for name, client in clients.items()}
        rate_bps = (_delivered_bits(rig, job, is_hosts=not pods) - before) / (time.monotonic() - before_s)
    return Timings(
        empty={name: timed.between(loaded_s - _MAX_EMPTY_S, loaded_s) for name, timed in delays.items()},
        loaded={name: timed.between(start_s, end_s) for name, timed in delays.items()},
        rate_bps=rate_bps,
    )


def _delivered_bits(rig: Rig, job: Job, *, is_hosts: bool) -> float:
    """Count what has reached the job's far side, in full frames."""
    if is_hosts:
        sockets = rig.node.run(["ss", "--tcp", "--info", "dport", str(job.port)]).stdout
        return (
            8
            * sum(map(int, re.findall(r"bytes_received:(\d+)", sockets)))
            * (1 + _HEADER_BYTES / _SEGMENT_BYTES)
        )
    return pod_bits(rig, Direction.TX if job.is_upload else Direction.RX)


def pod_bits(rig: Rig, direction: Direction, *, mtu: int = 1500) -> float:
    """Count the pods' traffic where it arrives, in full frames. A veth counts a GSO packet's headers once."""
    namespace, side = (rig.wire, "rx") if direction is Direction.TX else (rig.node, "tx")
    links = json.loads(namespace.run(["ip", "-json", "-statistics", "link", "show", "type", "veth"]).stdout)
    counters = [link["stats64"][side] for link in links if link["ifname"] != rig.uplink]
    payload: int = sum(counter["bytes"] - _HEADER_BYTES * counter["packets"] for counter in counters)
    return 8 * payload * (1 + _HEADER_BYTES / (_SEGMENT_BYTES + mtu - 1500))
