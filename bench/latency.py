"""latency-l0 and latency-flood: the delay of 64-byte L0 requests, sent every 10 ms on a saturated link."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import product

from bench.figures import Figure, at_most, number
from bench.options import Options, congestions, say
from bench.shapers import SHAPERS, Case, M
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import median
from netqos.rig.node import Rig
from netqos.rig.probes import Delays, start_echo
from netqos.rig.traffic import Datagrams, Traffic

_PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2, "lookup": Level.L0}
_TOTALS = {"200M": 200 * M, "600M": 600 * M, "2G": 2000 * M}
_REQUESTS = 400
_PLAIN = "plain queue"

Load = Callable[[Traffic, Case], None]


def latency_l0(options: Options) -> list[Figure]:
    """Measure while another L0 workload, L1 and L2 run bulk TCP."""
    figures = []
    for direction, (name, total_bps), congestion in product(Direction, _TOTALS.items(), congestions()):
        say(f"latency-l0: {direction.pod_word}, {congestion} at {name}")
        scenario = _Scenario(
            bench="latency-l0",
            what=f"{direction.pod_word} {name}, {congestion}",
            case=Case(total_bps=total_bps, pods=_PODS, direction=direction),
            load=partial(_greedy, congestion),
            target_ms=1,
        )
        figures.append(_figure(scenario, options))
    return figures


def latency_flood(options: Options) -> list[Figure]:
    """Measure while L2 floods UDP at twice the total."""
    figures = []
    for direction, name in product(Direction, ("200M", "600M")):
        say(f"latency-flood: {direction.pod_word}, {name}")
        scenario = _Scenario(
            bench="latency-flood",
            what=f"{direction.pod_word} {name}, UDP",
            case=Case(total_bps=_TOTALS[name], pods=_PODS, direction=direction),
            load=_flood,
            target_ms=0.5,
        )
        figures.append(_figure(scenario, options))
    return figures


def _greedy(congestion: str, traffic: Traffic, case: Case) -> None:
    for pod in ("web", "api", "batch"):
        traffic.tcp(pod, congestion=congestion, towards_pod=case.direction is Direction.RX).start()


def _flood(traffic: Traffic, case: Case) -> None:
    datagrams = Datagrams(rate_bps=2 * case.total_bps, segments=4)
    traffic.udp("batch", datagrams, towards_pod=case.direction is Direction.RX).start()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Scenario:
    bench: str
    what: str
    case: Case
    load: Load
    target_ms: float


def _figure(scenario: _Scenario, options: Options) -> Figure:
    found = [_measure("netqosd", scenario) for _ in range(options.runs)]
    plain = _measure(_PLAIN, scenario)
    lost = sum(one.lost for one in found)
    p50 = number(median([1000 * one.percentile_s(50) for one in found]))
    return Figure(
        bench=scenario.bench,
        what=f"{scenario.what}: p99",
        unit="ms",
        runs=tuple(1000 * one.percentile_s(99) for one in found),
        target=at_most(scenario.target_ms),
        baseline=(1000 * plain.percentile_s(99),),
        baseline_name=_PLAIN,
        note=f"p50 {p50} ms" + (f", {lost} lost" if lost else ""),
    )


def _measure(shaper: str, scenario: _Scenario) -> Delays:
    """Run the probe. Each round trip crosses the loaded direction once and the idle one once."""
    with Rig(pods=tuple(_PODS)) as rig, SHAPERS[shaper](rig, scenario.case):
        traffic = Traffic(rig)
        scenario.load(traffic, scenario.case)
        time.sleep(1)
        delays = start_echo(rig.pod("lookup"), rig.wire.address, count=_REQUESTS).result()
        traffic.stop()
    return delays
