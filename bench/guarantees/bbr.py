"""bbr: the ingress guarantee of one L0 flow against four BBR flows, at a round trip of 10 ms.

The levels are shaped after the line, so BBR, which ignores loss, can keep the line's own queue full. The margin is the
part of the line that the configured total leaves unused. Each run has a fresh node and daemon, because the daemon
remembers what it learns about a path.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import product

from bench.harness.figures import Figure, at_least, number
from bench.harness.greedy_pod import greedy_pod
from bench.harness.options import Options, say
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series, summarize
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.meter import Meter, Source
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic, arriving
from netqos.testing.states import M
from testbed.features import find
from testbed.namespaces.hop_line import add_line

LINE_BPS = 100 * M
_PODS = {"web": Level.L0, "batch": Level.L2}
_L2_PERCENT = 30
_L2_FLOWS = 4
_MARGINS = (2, 5, 10)
_BEFORE_S = 1.0
_SETTLE_S = 2.0
_MEASURE_S = 5.0
_ROUND_TRIP_MS = 10
_START_S = 120


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """The backend, the congestion control of L0's sender, and the margin in percent of the line.

    With `on_host`, the BBR flows are downloads of the host, in L2 through `node.hostIngress`, and they start after L0.
    """

    backend: str
    congestion: str
    margin: int
    on_host: bool = False

    @property
    def total_bps(self) -> int:
        """The configured ingress total."""
        return LINE_BPS * (100 - self.margin) // 100

    @property
    def guarantee_bps(self) -> int:
        """L0's guarantee, which is all that L2's guarantee leaves, so that borrowing cannot hide a miss."""
        return self.total_bps * (100 - _L2_PERCENT) // 100

    def __str__(self) -> str:
        rival = "the host" if self.on_host else "a pod"
        return f"{self.backend}, L0 with {self.congestion} against {rival}, margin {self.margin}%"


def cases() -> Iterator[Case]:
    """Yield every combination. Without fq, the ebpf backend promises no guarantees."""
    backends = ("tc", "ebpf") if find("fq").is_present else ("tc",)
    for backend, congestion, margin in product(backends, ("cubic", "bbr"), _MARGINS):
        yield Case(backend=backend, congestion=congestion, margin=margin)
    for backend, margin in product(backends, _MARGINS):
        yield Case(backend=backend, congestion="cubic", margin=margin, on_host=True)


def bbr(options: Options) -> list[Figure]:
    """Measure L0's mean rate and the use of the line."""
    return [figure for case in options.chosen(cases()) for figure in _figures(case, options)]


def _figures(case: Case, options: Options) -> list[Figure]:
    means = []
    worst = []
    used = []
    for _ in range(options.runs):
        series = _run(case)
        rates = summarize(series, "web")
        means.append(100 * rates.mean_bps / case.guarantee_bps)
        worst.append(100 * rates.worst_bps / case.guarantee_bps)
        used.append(100 * summarize(series.summed("all", tuple(_PODS)), "all").mean_bps / LINE_BPS)
        say(f"bbr: {case}: L0 has {number(means[-1])}%, and {number(used[-1])}% of the line is used")
    return [
        Figure(
            bench="bbr",
            what=f"{case}: L0's mean in the worst run, of its guarantee",
            unit="%",
            runs=(min(means),),
            target=at_least(95),
            note=f"all runs: {', '.join(map(number, means))}; worst second {number(min(worst))}",
        ),
        Figure(bench="bbr", what=f"{case}: use of the line", unit="%", runs=tuple(used), target=at_least(93)),
    ]


def _run(case: Case) -> Series:
    network = Network(hop=True, families=(4,))
    with (
        backend_sections(case.backend) as backend,
        Rig(pods=tuple(_PODS), host_pods=("host",) if case.on_host else (), network=network) as rig,
    ):
        add_line(rig, LINE_BPS, delay_ms=_ROUND_TRIP_MS)
        daemon = Daemon(rig, _document(rig, case) | backend)
        daemon.start(timeout_s=_START_S)
        try:
            return _contend(rig, case)
        finally:
            daemon.kill()


def _document(rig: Rig, case: Case) -> Document:
    levels = {"l1": {"rxMin": "0%"}, "l2": {"rxMin": f"{_L2_PERCENT}%"}}
    bandwidth = {direction.value: str(case.total_bps) for direction in Direction}
    return {
        "node": {"bandwidth": bandwidth, "hostIngress": "l2" if case.on_host else "off"},
        "policy": {"enable": True, "levels": levels},
        "workloads": [workload(rig, name, level) for name, level in _PODS.items()],
    }


def _contend(rig: Rig, case: Case) -> Series:
    """Let one side fill the line, start the other, and return the readings after they have settled."""
    sources = {name: arriving(rig, name, Direction.RX) for name in _PODS}
    with ExitStack() as flows, Traffic(rig) as traffic:

        def start_l0() -> None:
            flows.enter_context(greedy_pod(rig, "web", Direction.RX, case.congestion))

        def start_l2() -> None:
            for _ in range(_L2_FLOWS):
                flows.enter_context(greedy_pod(rig, "batch", Direction.RX, "bbr"))

        if not case.on_host:
            return _measure(rig, sources, start_l2, start_l0)
        downloads = traffic.download("host", streams=_L2_FLOWS, congestion="bbr")
        sources["batch"] = Source(source_port=downloads.port, at=rig.node)
        return _measure(rig, sources, start_l0, downloads.start)


def _measure(
    rig: Rig, sources: dict[str, Source], first: Callable[[], object], second: Callable[[], object]
) -> Series:
    with Meter(rig.wire, sources) as meter:
        first()
        time.sleep(_BEFORE_S)
        second()
        start_s = time.monotonic() + _SETTLE_S
        time.sleep(_SETTLE_S + _MEASURE_S + 0.1)
        return meter.series().between(start_s, start_s + _MEASURE_S)
