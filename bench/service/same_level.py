"""Redis's response times on a node of 110 pods that are all in L1, beside its neighbours' transfers or its own."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass

from bench.harness import crowd
from bench.harness.figures import Target, at_least, at_most
from bench.service import redis
from bench.service.latency import REQUESTS, SMALL_READ, STARTED_S, USE, Quantity, added_p95, node, time_beside
from bench.service.shapers import TC
from netqos.model.levels import Level
from netqos.model.quantities import format_bandwidth
from testbed.namespaces.batch_jobs import Job

_NODE_PODS = 110
_LIGHT_PODS = 50
"""The pods that exchange datagrams. With Redis, they use under 6% of a line of 200M."""
_MAX_S = 60
_MEDIAN = (f"{SMALL_READ}, p50", "ms")
_LINE_QUEUE_MS = 20


@dataclass(frozen=True, slots=True)
class Load:
    """A job and the line that it fills. Each flow has a pod of its own, unless Redis's pod runs the job."""

    line_bps: int
    job: Job
    is_own: bool = False

    def __str__(self) -> str:
        job = self.job
        kind = "upload" if self.job.is_upload else "download"
        if self.is_own:
            what = f"Redis runs {job.flows} {kind}s"
        else:
            what = f"1 pod {kind}s" if job.flows == 1 else f"{job.flows} pods {kind}"
        return f"{format_bandwidth(self.line_bps)}, same level, {what} with {job.congestion}"

    def targets(self, shaper: str) -> dict[Quantity, Target]:
        """Return the targets of a backend. Beside its own downloads, Redis waits no longer than in the line's queue."""
        if self.is_own:
            return {_MEDIAN: at_most(_LINE_QUEUE_MS)}
        added_ms = 2 if shaper == TC and self.job.is_upload else 5
        return {USE: at_least(85)} | {added_p95(name): at_most(added_ms) for name in REQUESTS}


def loads(line_bps: int, congestion: str) -> Iterator[Load]:
    """Yield the loads for one line and congestion control."""
    yield from (Load(line_bps, Job(pods, congestion, is_upload=True)) for pods in (1, 6, 16))
    yield from (Load(line_bps, Job(pods, congestion)) for pods in (6, 16))
    yield Load(line_bps, Job(64, congestion), is_own=True)


def beside(load: Load, shaper: str) -> dict[Quantity, float]:
    """Measure Redis beside the load. The light pods are active on the empty line too."""
    pods = [redis.POD] if load.is_own else [f"batch{number}" for number in range(load.job.flows)]
    levels = dict.fromkeys((redis.POD, *pods), Level.L1)
    with node(load.line_bps, shaper, levels, crowd_pods=_NODE_PODS - len(levels)) as rig:
        light = rig.wire.fork(crowd.send_datagrams, _LIGHT_PODS, until_s=time.monotonic() + _MAX_S)
        try:
            timings = time_beside(rig, load.job, pods, empty_s=STARTED_S)
        finally:
            light.kill()
    median_ms = 1000 * timings.loaded[SMALL_READ].percentile_s(50)
    return {_MEDIAN: median_ms} | timings.figures(load.line_bps, added=list(REQUESTS))
