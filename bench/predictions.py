"""predictions: compare `netqosctl simulate` with the real daemon and kernel in thirty scenarios."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from bench.figures import Figure, at_most
from bench.options import Options, say
from bench.predicted import CASES, Case
from bench.shapers import M, running
from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Document, workload
from netqos.rig.meter import TCP, Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, Traffic, arriving
from netqos.simulation.flows import Kind, parse_demand
from netqos.simulation.predict import predict
from netqos.simulation.scenario import read_scenario

WARM_S = 1.2
MEASURE_S = 1.8
MIN_DENOMINATOR = 0.05
"""The smallest denominator for a relative error, as a fraction of the total."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Compared:
    """One scenario: bits per second by level, predicted and measured."""

    case: Case
    total_bps: int
    predicted: Mapping[Level, float]
    measured: Mapping[Level, float]

    @property
    def off(self) -> float:
        """The largest error of any level, relative to its prediction."""
        return max(
            abs(self.measured[level] - expected) / max(expected, MIN_DENOMINATOR * self.total_bps)
            for level, expected in self.predicted.items()
        )

    def __str__(self) -> str:
        return ", ".join(
            f"{level.name} {self.measured[level] / M:.1f} of {expected / M:.1f}"
            for level, expected in self.predicted.items()
        )


def predictions(options: Options) -> list[Figure]:
    """Report each scenario's largest prediction error."""
    figures = []
    for case in CASES:
        say(f"predictions: {case.name}")
        comparisons = [compared(case) for _ in range(options.runs)]
        figures.append(
            Figure(
                bench="predictions",
                what=f"{case.way.pod_word}, {case.name.removeprefix('ingress: ')}: largest error",
                unit="%",
                runs=tuple(100 * comparison.off for comparison in comparisons),
                target=at_most(5),
                note=f"Mbit/s: {comparisons[-1]}",
            )
        )
    return figures


def compared(case: Case) -> Compared:
    """Predict one scenario, then run and measure it."""
    total_bps, predicted = predicted_bps(case)
    with played(case) as meter:
        time.sleep(WARM_S + MEASURE_S)
        series = meter.stop()
    end_s = series.at_s[-1]
    measured = {
        level: sum(series.rate_bps(name, end_s - MEASURE_S, end_s) for name in pods_of(case, level))
        for level in predicted
    }
    return Compared(case=case, total_bps=total_bps, predicted=predicted, measured=measured)


def predicted_bps(case: Case) -> tuple[int, Mapping[Level, float]]:
    """Return the total, and the predicted rate of each level that has pods."""
    (prediction,) = predict(read_scenario(text_of(case), case.name))
    levels_bps = prediction.phases[-1].levels_bps
    return prediction.total_bps, {level: float(levels_bps[level]) for level in Level if pods_of(case, level)}


def pods_of(case: Case, level: Level) -> tuple[str, ...]:
    """Return the names of a level's pods."""
    return tuple(name for name, pod in case.each.items() if Level.parse(pod.level) is level)


def text_of(case: Case) -> str:
    """Serialize the scenario."""
    return json.dumps(case.scenario)


def _document(rig: Rig, case: Case) -> Document:
    direction_name = case.way.pod_word
    workloads = []
    for name, pod in case.each.items():
        level = Level.parse(pod.level)
        assert level is not None
        more = {"limits": {direction_name: pod.limit}} if pod.limit else {}
        workloads.append(workload(rig, name, level, **more))
    return {**case.head, "workloads": workloads}


@contextmanager
def played(case: Case) -> Iterator[Meter]:
    """Run a scenario's traffic under netqosd, and meter each pod."""
    towards_pod = case.way is Direction.RX
    metered = {}
    with Rig(pods=tuple(case.each)) as rig, running(rig, _document(rig, case)), Traffic(rig) as traffic:
        for name, pod in case.each.items():
            demand = parse_demand(pod.wants)
            if demand.kind is Kind.UDP:
                datagrams = Datagrams(rate_bps=demand.rate_bps or 0, segments=4)
                traffic.udp(name, datagrams, towards_pod=towards_pod).start()
            else:
                traffic.tcp(name, streams=demand.flows, towards_pod=towards_pod).start()
            framing = udp_framing(UDP_PAYLOAD) if demand.kind is Kind.UDP else TCP
            metered[name] = arriving(rig, name, case.way, framing=framing)
        with Meter(rig.wire, metered) as meter:
            yield meter
