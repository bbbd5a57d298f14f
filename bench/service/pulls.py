"""Redis's response times while the host pulls an image, under `node.hostIngress: auto`."""

from __future__ import annotations

from dataclasses import dataclass

from bench.harness.figures import at_least, at_most
from bench.service.latency import SMALL_READ, STARTED_S, USE, Quantity, added_p95, node, time_beside
from netqos.model.quantities import format_bandwidth
from testbed.namespaces.batch_jobs import Job

_HTTPS_PORT = 443
_PULL_RATE = ("the pull's use of the line", "%")
TARGETS = {added_p95(SMALL_READ): at_most(5), _PULL_RATE: at_least(88)}


@dataclass(frozen=True, slots=True)
class Load:
    """The host's connections, and the line that they fill."""

    line_bps: int
    job: Job

    def __str__(self) -> str:
        return f"{format_bandwidth(self.line_bps)}, image pull over {self.job.flows} {self.job.congestion} connections"


def loads(line_bps: int, congestion: str) -> list[Load]:
    """Return one image, of which containerd fetches three layers at a time, and four images."""
    return [Load(line_bps, Job(flows, congestion, port=_HTTPS_PORT)) for flows in (3, 12)]


def beside(load: Load, shaper: str) -> dict[Quantity, float]:
    """Measure Redis beside the pull."""
    with node(load.line_bps, shaper, {}) as rig:
        timings = time_beside(rig, load.job, (), empty_s=STARTED_S)
    figures = timings.figures(load.line_bps, added=[SMALL_READ])
    figures[_PULL_RATE] = figures.pop(USE)
    return figures
