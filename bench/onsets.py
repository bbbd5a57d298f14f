"""onsets: how fast all levels reach their shares after one starts or stops, for several traffic patterns.

Each scenario runs on a node with netqosd and then on one with static HTB, so machine load affects both alike.
"""

from __future__ import annotations

import math
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from bench.contention import PODS, sources
from bench.figures import Figure, Target, at_most
from bench.loads import BURST_EVERY_S, BURST_S, LoadSpec, bursts
from bench.onset_scenarios import Scenario, Step, scenarios
from bench.options import Options, say
from bench.shapers import SHAPERS, Case, M
from bench.timing import STEP_S, arrived_s, departed_s, held_after_s, longest_gap_s
from netqos.engine.control.allocate import shares_bps
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.analysis import Series, median, percentile, settled_after_s
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import Flow, Traffic

TOTAL_BPS = 600 * M
_NETQOS, _STATIC = "netqosd", "static HTB"
_ALONE_S, _WINDOW_S, _METER_S, _PAUSE_S = 0.7, 1.2, 0.02, 0.3
_STALL_S, _REPEATS = 0.15, 2
"""A stall is seven missed readings. A stalled scenario is repeated at most twice."""

BURSTS = 3
_FREED = 0.9
_POD = {level: name for name, level in PODS.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Onset:
    """Seconds until all senders stay within 10% of their shares; inf if not before the next step.

    For a stop, `freed_s` is the time until the others together stay above 90% of their allocation.
    """

    kind: str
    after_s: float
    freed_s: float | None = None


def onsets(options: Options) -> list[Figure]:
    """Run all scenarios in both directions, alternating between netqos and static HTB."""
    found: dict[str, list[Onset]] = {_NETQOS: [], _STATIC: []}
    for direction in Direction:
        case = Case(total_bps=TOTAL_BPS, pods=PODS, direction=direction)
        with ExitStack() as stack:
            rigs = {shaper: stack.enter_context(Rig(pods=tuple(PODS))) for shaper in found}
            for shaper, rig in rigs.items():
                stack.enter_context(SHAPERS[shaper](rig, case))
            for scenario in scenarios():
                say(f"onsets: {direction.pod_word}, {scenario.kind}")
                for shaper, rig in rigs.items():
                    found[shaper] += measure(rig, case, scenario)
    return figures(found[_NETQOS], found[_STATIC])


def figures(netqos: Sequence[Onset], static: Sequence[Onset]) -> list[Figure]:
    """Build the overall figures, followed by the median of each scenario kind."""
    netqos_ms, static_ms = _after_ms(netqos), _after_ms(static)
    freed, static_freed = _freed_ms(netqos), _freed_ms(static)
    rows = [
        _figure("all kinds: median", netqos_ms, static_ms, target=at_most(150)),
        _figure("all kinds: p95", _p95(netqos_ms), _p95(static_ms), target=at_most(400)),
        _figure("freed bandwidth used: median", freed, static_freed),
        _figure("freed bandwidth used: p95", _p95(freed), _p95(static_freed), target=at_most(200)),
    ]
    kinds = dict.fromkeys(one.kind for one in netqos)
    return [*rows, *(_figure(kind, _after_ms(netqos, kind), _after_ms(static, kind)) for kind in kinds)]


def _figure(
    what: str, netqos: Sequence[float], static: Sequence[float], *, target: Target | None = None
) -> Figure:
    never, static_never = (sum(map(math.isinf, values)) for values in (netqos, static))
    note = f"{len(netqos)} onsets, never settled {never}, {_STATIC} {static_never}" if len(netqos) > 1 else ""
    return Figure(
        bench="onsets",
        what=what,
        unit="ms",
        runs=tuple(netqos),
        target=target,
        baseline=tuple(static),
        baseline_name=_STATIC,
        note=note,
    )


def _after_ms(found: Sequence[Onset], kind: str | None = None) -> list[float]:
    return [1000 * one.after_s for one in found if kind in {None, one.kind}]


def _freed_ms(found: Sequence[Onset]) -> list[float]:
    return [1000 * one.freed_s for one in found if one.freed_s is not None]


def _p95(values: Sequence[float]) -> list[float]:
    return [percentile(values, 95)]


def measure(rig: Rig, case: Case, scenario: Scenario) -> list[Onset]:
    """Run one scenario on one node and return its measured onsets in order. Repeats if the machine stalled."""
    found, gap_s = _measured(rig, case, scenario)
    for _ in range(_REPEATS):
        if gap_s > _STALL_S:
            say(f"onsets: the machine stalled for {gap_s:.2f} s; repeating")
            found, gap_s = _measured(rig, case, scenario)
    return found


def _measured(rig: Rig, case: Case, scenario: Scenario) -> tuple[list[Onset], float]:
    traffic = Traffic(rig)
    flows = {
        step.level: step.load(_load_spec(rig, traffic, case, step.level))
        for step in scenario.steps
        if step.load
    }
    running: set[Level] = set()
    found: list[Onset] = []
    with Meter(rig.wire, sources(rig, case.direction), interval_s=_METER_S) as meter:
        for step in scenario.steps:
            start_s = time.monotonic()
            _apply_step(step, flows[step.level], running)
            time.sleep(_length_s(step))
            if step.counts:
                seen = StepReadings(
                    series=meter.series(), case=case, step=step, running=frozenset(running), start_s=start_s
                )
                found.append(judge(seen, scenario.kind))
        gap_s = longest_gap_s(meter.stop())
    for flow in flows.values():
        flow.stop()
    traffic.stop()
    time.sleep(_PAUSE_S)
    return found, gap_s


def _load_spec(rig: Rig, traffic: Traffic, case: Case, level: Level) -> LoadSpec:
    return LoadSpec(
        rig=rig,
        traffic=traffic,
        pod=_POD[level],
        direction=case.direction,
        share_bps=case.bands[level].guarantee_bps,
        total_bps=case.total_bps,
    )


def _apply_step(step: Step, flow: Flow, running: set[Level]) -> None:
    if step.load is None:
        flow.stop()
        running.discard(step.level)
    else:
        flow.start()
        running.add(step.level)


def _length_s(step: Step) -> float:
    if not step.counts:
        return _ALONE_S
    return _WINDOW_S + 0.2 + (BURSTS - 1) * BURST_EVERY_S * (step.load is bursts)


@dataclass(frozen=True, slots=True, kw_only=True)
class StepReadings:
    """The meter's readings for one step."""

    series: Series
    case: Case
    step: Step
    running: frozenset[Level]
    start_s: float

    @property
    def shares_bps(self) -> Mapping[str, float]:
        """Each sender's allocation, by pod."""
        bands = self.case.bands
        needs = PerLevel(*(bands[level].ceiling_bps if level in self.running else 0 for level in Level))
        shares = shares_bps(total_bps=self.case.total_bps, bands=bands, needs=needs)
        return {_POD[level]: float(shares[level]) for level in self.running}


def judge(seen: StepReadings, kind: str) -> Onset:
    name, end_s = _POD[seen.step.level], seen.series.at_s[-1]
    if seen.step.load is None:
        departure_s = departed_s(seen.series, name, seen.start_s, end_s)
        freed_s = held_after_s(
            seen.series,
            tuple(seen.shares_bps),
            least_bps=_FREED * sum(seen.shares_bps.values()),
            start_s=departure_s,
            end_s=departure_s + _WINDOW_S,
        )
        return Onset(kind=kind, after_s=_settled(seen, departure_s, _WINDOW_S), freed_s=_or_never(freed_s))
    if seen.step.load is bursts:
        starts = [seen.start_s + number * BURST_EVERY_S for number in range(BURSTS)]
        after = [
            _settled(seen, arrived_s(seen.series, name, one, one + BURST_EVERY_S), BURST_S) for one in starts
        ]
        return Onset(kind=kind, after_s=median(after))
    arrival_s = arrived_s(seen.series, name, seen.start_s, end_s)
    return Onset(kind=kind, after_s=_settled(seen, arrival_s, _WINDOW_S))


def _settled(seen: StepReadings, start_s: float, for_s: float) -> float:
    end_s = start_s + for_s
    return _or_never(
        settled_after_s(seen.series, seen.shares_bps, start_s=start_s, end_s=end_s, step_s=STEP_S)
    )


def _or_never(seconds: float | None) -> float:
    return math.inf if seconds is None else seconds
