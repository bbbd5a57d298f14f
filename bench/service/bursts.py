"""Redis's response times during the bursts of jobs, which end before any feedback can follow them."""

from __future__ import annotations

import random
import time
from dataclasses import dataclass
from functools import partial

from bench.harness.figures import Target, at_most
from bench.service import redis
from bench.service.latency import REQUESTS, SMALL_READ, STARTED_S, Quantity, node
from netqos.model.levels import Level
from netqos.model.quantities import format_bandwidth
from netqos.rig.analysis import percentile
from netqos.rig.node import Rig
from netqos.rig.probes import Delays
from netqos.rig.processes import Call
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.bursts import delays_in_bursts

_BURSTS = 6
_FIRST = (f"{SMALL_READ}, p50 in the first burst", "ms")
_LATER = (f"{SMALL_READ}, p50 from the third burst", "ms")
_LATER_P95 = (f"{SMALL_READ}, p95 from the third burst", "ms")
_STEADY_S = 7
STEADY = (f"{SMALL_READ}, worst second's p50 in the steady load", "ms")


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """A job that works in bursts, its pods, and the line that it fills."""

    line_bps: int
    job: Job
    pods: int
    level: Level
    target_ms: int

    def __str__(self) -> str:
        kind = "upload" if self.job.is_upload else "fetch"
        size_mb = self.job.flows * self.job.object_bytes / self.pods / M
        what = f"{self.pods} in {self.level.name} {kind} {size_mb:g} MB every {self.job.every_s:g} s"
        return f"{format_bandwidth(self.line_bps)}, bursts, {what}"

    @property
    def targets(self) -> dict[Quantity, Target]:
        """The targets of a backend."""
        return {_LATER: at_most(self.target_ms)}


UPLOADS = Load(
    line_bps=400 * M,
    job=Job(16, object_bytes=3 * M, is_upload=True, every_s=6),
    pods=16,
    level=Level.L1,
    target_ms=2,
)
FETCHES = Load(
    line_bps=200 * M, job=Job(8, object_bytes=800_000, every_s=1), pods=1, level=Level.L2, target_ms=5
)


def beside(load: Load, shaper: str) -> dict[Quantity, float]:
    """Measure Redis in the first burst, and in those from the third on."""
    pods = [f"batch{number}" for number in range(load.pods)]
    with node(load.line_bps, shaper, dict.fromkeys(pods, load.level)) as rig:
        ask = partial(_ask, rig)
        ask(STARTED_S).result()
        first, _second, *later = delays_in_bursts(
            rig, load.job, pods, ask, bursts=_BURSTS, line_bps=load.line_bps
        )
    later_s = [seconds for burst in later for seconds in burst.seconds]
    return {
        _FIRST: 1000 * first.percentile_s(50),
        _LATER: 1000 * percentile(later_s, 50),
        _LATER_P95: 1000 * percentile(later_s, 95),
    }


def then_steady(load: Load, shaper: str) -> dict[Quantity, float]:
    """Measure Redis in a steady load, which the same pods begin at a random time after their second burst.

    One pod's bursts last longer, which makes the other pods look light.
    """
    pods = [f"batch{number}" for number in range(load.pods)]
    longer_job = load.job._replace(flows=1, object_bytes=30 * M)
    steady_job = load.job._replace(object_bytes=None, every_s=0)
    with node(load.line_bps, shaper, dict.fromkeys(pods, load.level)) as rig:
        ask = partial(_ask, rig)
        ask(STARTED_S).result()
        with batch_job(longer_job, [rig.pod(pods[0])], rig.wire):
            delays_in_bursts(rig, load.job, pods, ask, bursts=2, line_bps=load.line_bps)
        ask(random.uniform(0, load.job.every_s)).result()
        with batch_job(steady_job, [rig.pod(name) for name in pods], rig.wire):
            start_s = time.monotonic()
            delays = ask(_STEADY_S).result()
    seconds = [delays.between(start_s + second, start_s + second + 1) for second in range(_STEADY_S)]
    return {STEADY: 1000 * max(second.percentile_s(50) for second in seconds)}


def _ask(rig: Rig, seconds: float) -> Call[Delays]:
    request, pause_s = REQUESTS[SMALL_READ]
    return rig.wire.fork(
        redis.time_requests, rig, request, pause_s=pause_s, until_s=time.monotonic() + seconds
    )
