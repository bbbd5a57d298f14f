"""long-path: the rate of one CUBIC flow on an idle link with a long round trip, by the length of its leaf queue.

After a loss CUBIC keeps 70% of its window, so it fills a link only if the queue holds three sevenths of a round trip.
The tc backend's `queue.target` refers to the level's guarantee, here 30% of the total.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from itertools import product

from bench.harness.figures import Figure, number
from bench.harness.greedy_pod import greedy_pod
from bench.harness.options import Options, say
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import summarize
from netqos.rig.daemon import Document, running, workload
from netqos.rig.meter import Meter
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import arriving
from netqos.testing.states import M
from testbed.namespaces.hop_line import add_line

_POD = "copy"
_LINE_BPS = 200 * M
_TOTAL_BPS = 196 * M
_ROUND_TRIPS_MS = (30, 80)
_TARGETS = (None, "120ms")
_SETTLE_S = 5
_MEASURE_S = 20


@dataclass(frozen=True, slots=True)
class Case:
    """A flow's direction and round trip, and the value of `queue.target`, or None for the default."""

    direction: Direction
    round_trip_ms: int
    target: str | None

    def __str__(self) -> str:
        return f"{self.direction.pod_word} at {self.round_trip_ms} ms, queue.target {self.target or 'unset'}"


def long_path(options: Options) -> list[Figure]:
    """Measure the flow's mean rate, each time on a fresh node."""
    cases = options.chosen(Case(*values) for values in product(Direction, _ROUND_TRIPS_MS, _TARGETS))
    return [
        Figure(
            bench="long-path",
            what=f"{case}: rate, of the total",
            unit="%",
            runs=tuple(_percent_of_total(case) for _ in range(options.runs)),
        )
        for case in cases
    ]


def _percent_of_total(case: Case) -> float:
    with Rig(pods=(_POD,), network=Network(hop=True, families=(4,))) as rig:
        add_line(rig, _LINE_BPS, delay_ms=case.round_trip_ms)
        with (
            running(rig, _document(rig, case)),
            Meter(rig.wire, {_POD: arriving(rig, _POD, case.direction)}) as meter,
            greedy_pod(rig, _POD, case.direction),
        ):
            start_s = time.monotonic() + _SETTLE_S
            time.sleep(_SETTLE_S + _MEASURE_S + 0.1)
            series = meter.series().between(start_s, start_s + _MEASURE_S)
    percent = 100 * summarize(series, _POD).mean_bps / _TOTAL_BPS
    say(f"long-path: {case}: {number(percent)}%")
    return percent


def _document(rig: Rig, case: Case) -> Document:
    return {
        "node": {"bandwidth": {direction.value: _TOTAL_BPS for direction in Direction}},
        "policy": {"enable": True},
        "workloads": [workload(rig, _POD, Level.L1)],
        "backends": ["tc"],
        "backendOptions": {"tc": {"queue": {"target": case.target}} if case.target else {}},
    }
