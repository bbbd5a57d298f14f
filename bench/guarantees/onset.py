"""onset: L0 joins L1 and L2 on a full link, with one bulk TCP flow for each level."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, congestions, say
from bench.harness.shapers import SHAPERS, Case
from bench.harness.timing import STEP_S, arrived_s
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import settled_after_s
from netqos.rig.meter import Meter, Source
from netqos.rig.node import Rig
from netqos.rig.traffic import TcpFlow, Traffic, arriving
from netqos.testing.states import M

PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2}
_STATIC = "static HTB"
_BEFORE_S = 1.0
_ONSET_S = 2.0
_PAUSE_S = 0.7
_FINE_S = 0.02


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """One direction of the rig's uplink, and its total."""

    direction: Direction
    name: str
    total_bps: int

    @property
    def case(self) -> Case:
        """The shaping configuration for this link."""
        return Case(total_bps=self.total_bps, pods=PODS, direction=self.direction)

    def __str__(self) -> str:
        """Return the link's label in figures."""
        return f"{self.direction.pod_word} {self.name}"


LINKS = tuple(
    Link(direction=direction, name=name, total_bps=total_bps)
    for direction in Direction
    for name, total_bps in (("200M", 200 * M), ("2G", 2000 * M))
)


def onset(options: Options) -> list[Figure]:
    """Measure the time from L0's first data until every level stays within 10% of its guarantee."""
    figures = []
    cases = {f"{link}, {congestion}": (link, congestion) for link in LINKS for congestion in congestions()}
    for what in options.chosen(cases):
        link, congestion = cases[what]
        say(f"onset: {options.onsets} times {what}")
        results = [
            1000 * seconds for seconds in _settling_times_s("netqosd", link, congestion, options.onsets)
        ]
        static = [
            1000 * seconds
            for seconds in _settling_times_s(_STATIC, link, congestion, max(1, options.onsets // 2))
        ]
        figures += [
            Figure(
                bench="onset",
                what=f"{what}: median",
                unit="ms",
                runs=tuple(results),
                target=at_most(150),
                baseline=tuple(static),
                baseline_name=_STATIC,
            ),
            Figure(
                bench="onset",
                what=f"{what}: p90",
                unit="ms",
                runs=(sorted(results)[-1 - len(results) // 10],),
                target=at_most(400),
            ),
        ]
    return figures


def sources(rig: Rig, direction: Direction = Direction.TX) -> dict[str, Source]:
    """Return the meter sources for the rig's pods, by name."""
    return {name: arriving(rig, name, direction) for name in rig.pods}


def greedy(traffic: Traffic, name: str, congestion: str, direction: Direction) -> TcpFlow:
    """Create a bulk flow for one pod in one direction."""
    return traffic.tcp(name, congestion=congestion, towards_pod=direction is Direction.RX)


def _settling_times_s(shaper: str, link: Link, congestion: str, count: int) -> list[float]:
    """Return, per join, the seconds from L0's first data until all levels stay within 10% (inf if never)."""
    case = link.case
    shares = {name: float(case.bands[level].guarantee_bps) for name, level in PODS.items()}
    times_s = []
    with Rig(pods=tuple(PODS)) as rig, SHAPERS[shaper](rig, case):
        traffic = Traffic(rig)
        for name in ("api", "batch"):
            greedy(traffic, name, congestion, link.direction).start()
        time.sleep(_BEFORE_S)
        for _ in range(count):
            joining = greedy(traffic, "web", congestion, link.direction)
            with Meter(rig.wire, sources(rig, link.direction), interval_s=_FINE_S) as meter:
                times_s.append(_onset(joining, meter, shares))
            time.sleep(_PAUSE_S)
        traffic.stop()
    return times_s


def _onset(joining: TcpFlow, meter: Meter, shares: Mapping[str, float]) -> float:
    joining.start()
    time.sleep(_ONSET_S + 0.2)
    series = meter.stop()
    joining.stop()
    start_s = arrived_s(series, "web", series.at_s[0], series.at_s[-1])
    settled = settled_after_s(series, shares, start_s=start_s, end_s=start_s + _ONSET_S, step_s=STEP_S)
    return float("inf") if settled is None else settled
