"""together: run netqosd and static HTB on two nodes simultaneously.

Effects of machine load and congestion control appear on both nodes, so any difference is due to the agent.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from bench.contention import PODS, greedy, sources
from bench.figures import Figure, number
from bench.options import Options, congestions, say
from bench.shapers import SHAPERS, Case, M
from bench.timing import BIN_S
from netqos.model.levels import Direction
from netqos.rig.analysis import Series, summarize
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic

TOTAL_BPS = 600 * M
_NETQOS, _STATIC = "netqosd", "static HTB"
_SETTLE_S, _WATCH_S, _METER_S = 1.5, 12.0, 0.02
_BAND = 0.9


def together(options: Options) -> list[Figure]:
    """Saturate three levels on both nodes for 12 s, which covers BBR's PROBE_RTT every 10 s."""
    rows = []
    for direction in Direction:
        case = Case(total_bps=TOTAL_BPS, pods=PODS, direction=direction)
        for congestion in congestions():
            say(f"together: {options.runs} times {direction.pod_word}, {congestion}")
            runs = [_run(case, congestion) for _ in range(options.runs)]
            rows += figures(f"{direction.pod_word}, {congestion}", runs)
    return rows


def figures(what: str, runs: Sequence[Mapping[str, tuple[float, float]]]) -> list[Figure]:
    """Build two figures from the runs: the percentage of bins below 90%, and the worst second."""
    titles = ("100 ms of a level under 90 % of its guarantee", "worst second of a level, of its guarantee")
    return [
        Figure(
            bench="together",
            what=f"{what}: {title}",
            unit="%",
            runs=tuple(run[_NETQOS][index] for run in runs),
            baseline=tuple(run[_STATIC][index] for run in runs),
            baseline_name=_STATIC,
            note=", ".join(f"{number(run[_NETQOS][index])} / {number(run[_STATIC][index])}" for run in runs),
        )
        for index, title in enumerate(titles)
    ]


def _run(case: Case, congestion: str) -> dict[str, tuple[float, float]]:
    with ExitStack() as stack:
        rigs = {name: stack.enter_context(Rig(pods=tuple(PODS))) for name in (_NETQOS, _STATIC)}
        for name, rig in rigs.items():
            stack.enter_context(SHAPERS[name](rig, case))
        traffics = [Traffic(rig) for rig in rigs.values()]
        flows = [greedy(one, pod, congestion, case.direction) for pod in PODS for one in traffics]
        meters = {
            name: stack.enter_context(Meter(rig.wire, sources(rig, case.direction), interval_s=_METER_S))
            for name, rig in rigs.items()
        }
        for flow in flows:
            flow.start()
        time.sleep(_SETTLE_S)
        start_s = time.monotonic()
        time.sleep(_WATCH_S)
        found = {name: judged(meter.stop(), case, start_s) for name, meter in meters.items()}
        for one in traffics:
            one.stop()
    return found


def judged(series: Series, case: Case, start_s: float) -> tuple[float, float]:
    """Return the percentage of bins below 90% of a guarantee, and the worst second in percent of its guarantee."""
    measured = series.between(start_s, series.at_s[-1])
    shares = {name: case.bands[level].guarantee_bps for name, level in PODS.items()}
    bins = [
        rate / share
        for name, share in shares.items()
        for rate in measured.bins(name, measured.at_s[0], measured.at_s[-1], width_s=BIN_S)
    ]
    worst = min(summarize(measured, name).worst_bps / share for name, share in shares.items())
    return 100 * sum(one < _BAND for one in bins) / len(bins), 100 * worst
