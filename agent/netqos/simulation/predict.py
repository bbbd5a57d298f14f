"""Simulate a scenario and summarise its rates, ceilings and reasons over time.

The traffic is a fluid model and the control step is the real one. A phase is the time between two changes of demand.
Its rates are the mean over its last second, or over whole periods of a periodic demand, but at most over its second
half. Rates are bits per second.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from netqos.engine.control import reason_text
from netqos.engine.control.reasons import DecisionContext, Reasons, derive_reasons
from netqos.engine.control.state import LoopPolicy
from netqos.engine.node.bands import resolve_bands
from netqos.engine.node.policy import merge_policies
from netqos.engine.node.totals import configured_total
from netqos.model.desired import Band
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Decision, Unit
from netqos.simulation.link import FluidLoop, FluidUnit, Traffic
from netqos.simulation.scenario import Scenario, changes_s, period_s

MEAN_S = 1.0
STEP_S = 0.1
ROUNDING_S = 1e-9

ProgressCallback = Callable[[Direction, float], None]

UNITS = {
    Direction.TX: Unit(Direction.TX, IfName("uplink")),
    Direction.RX: Unit(Direction.RX, IfName("ingress")),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class SeriesPoint:
    """The mean rates of a tenth of a second, and the ceilings and the decision at its end."""

    at_s: float
    levels_bps: PerLevel[int]
    ceilings_bps: PerLevel[int]
    decision: Decision


@dataclass(frozen=True, slots=True, kw_only=True)
class Phase:
    """The outcome of a period with constant demand.

    `lost_bps` is the rate dropped from each workload's queue, `reasons` explains the last decision, and `changes`
    counts the decisions that changed a value.
    """

    start_s: float
    end_s: float
    levels_bps: PerLevel[int]
    workloads_bps: Mapping[str, int]
    lost_bps: Mapping[str, int]
    ceilings_bps: PerLevel[int]
    contention: bool
    reasons: tuple[str, ...]
    changes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Prediction:
    """The outcome of a scenario in one direction."""

    direction: Direction
    total_bps: int
    bands: PerLevel[Band]
    traffic: Traffic
    phases: tuple[Phase, ...]
    moments: tuple[SeriesPoint, ...]


@dataclass(slots=True)
class _Trace:
    """The counters and the decision at every tick of a run."""

    at_s: list[float] = field(default_factory=list)
    counts: list[Sequence[float]] = field(default_factory=list)
    grounds: list[DecisionContext | None] = field(default_factory=list)

    def count(self, at_s: float) -> list[float]:
        """Return the counters at `at_s`, interpolated linearly between ticks."""
        index = min(max(bisect_right(self.at_s, at_s), 1), len(self.at_s) - 1)
        earlier = self.at_s[index - 1]
        later = self.at_s[index]
        share = min(max((at_s - earlier) / (later - earlier), 0.0), 1.0)
        return [
            before + share * (now - before)
            for before, now in zip(self.counts[index - 1], self.counts[index], strict=True)
        ]

    def rates_bps(self, start_s: float, end_s: float) -> list[int]:
        """Return the mean rates between two times."""
        first = self.count(start_s)
        last = self.count(end_s)
        return [
            round((now - before) * 8 / (end_s - start_s)) for before, now in zip(first, last, strict=True)
        ]

    def decided(self, start_s: float, end_s: float) -> list[DecisionContext]:
        """Return the decisions made between two times."""
        low = bisect_right(self.at_s, start_s)
        high = bisect_right(self.at_s, end_s + ROUNDING_S)
        return [context for context in self.grounds[low:high] if context is not None]

    def last(self, end_s: float) -> DecisionContext | None:
        """Return the last decision up to `end_s`."""
        high = bisect_right(self.at_s, end_s + ROUNDING_S)
        candidates = (self.grounds[index] for index in range(high - 1, -1, -1))
        return next((context for context in candidates if context is not None), None)


def predict(
    scenario: Scenario, told: ProgressCallback = lambda _direction, _at_s: None
) -> tuple[Prediction, ...]:
    """Simulate each direction that has traffic. `told` is called with the progress after every tick."""
    return tuple(_predictions(scenario, on_progress=told))


def _predictions(scenario: Scenario, *, on_progress: ProgressCallback) -> Iterator[Prediction]:
    for direction in Direction:
        traffic = scenario.traffic[direction]
        if traffic is not None:
            policy = policy_of(scenario, direction)
            trace = _run(scenario, policy, UNITS[direction], traffic, on_progress=on_progress)
            yield Prediction(
                direction=direction,
                total_bps=policy.total_bps,
                bands=policy.bands,
                traffic=traffic,
                phases=tuple(_phases(scenario, policy, traffic, trace)),
                moments=tuple(_moments(scenario, trace)),
            )


def policy_of(scenario: Scenario, direction: Direction) -> LoopPolicy:
    """Return the policy of one direction for a backend that lends. The direction's total must be known."""
    settings = scenario.settings
    loop = scenario.settings.loop
    total_bps = configured_total(settings, direction)
    assert total_bps is not None
    return LoopPolicy(
        total_bps=total_bps,
        bands=resolve_bands(merge_policies(settings, None), direction, total_bps).levels,
        lends=True,
        headroom=0.0,
        enter=loop.enter,
        enter_backlogged=loop.enter_backlogged,
        leave=loop.leave,
        hold_s=loop.hold_s,
    )


def _run(
    scenario: Scenario, policy: LoopPolicy, name: Unit, traffic: Traffic, *, on_progress: ProgressCallback
) -> _Trace:
    unit = FluidUnit(name, policy, traffic)
    policies = {name: policy}
    loop = FluidLoop([unit], policies, scenario.settings.loop)
    trace = _Trace()
    trace.at_s = [0.0]
    trace.counts = [_counts(unit)]
    trace.grounds = [None]
    for tick in loop.ticks(scenario.length_s):
        decision = next(iter(tick.decisions), None)
        trace.at_s.append(tick.at_s)
        trace.counts.append(_counts(unit))
        trace.grounds.append(
            None if decision is None else DecisionContext(decision, policy, loop.steering.states[name])
        )
        on_progress(name.direction, tick.at_s)
    return trace


def _counts(unit: FluidUnit) -> list[float]:
    """Return the bytes sent by level and by workload, followed by the bytes dropped by workload."""
    return [*unit.sent, *unit.sent_by_member, *unit.lost_by_member]


def _phases(scenario: Scenario, policy: LoopPolicy, traffic: Traffic, trace: _Trace) -> Iterator[Phase]:
    moments = {
        moment for demands in traffic.demands.values() for demand in demands for moment in changes_s(demand)
    }
    bounds = sorted({0.0, *(moment for moment in moments if moment < scenario.length_s), scenario.length_s})
    for start_s, end_s in pairwise(bounds):
        yield _phase(policy, traffic, trace, start_s=start_s, end_s=end_s)


def _mean_s(traffic: Traffic) -> float:
    """Return the averaging time of a phase: whole periods, so that the result does not depend on where it ends."""
    every_s = period_s(demand for demands in traffic.demands.values() for demand in demands) or MEAN_S
    return every_s * max(1, round(MEAN_S / every_s))


def _phase(policy: LoopPolicy, traffic: Traffic, trace: _Trace, *, start_s: float, end_s: float) -> Phase:
    rates = trace.rates_bps(max(end_s - _mean_s(traffic), (start_s + end_s) / 2), end_s)
    names = [member.name for member in traffic.members]
    decided = trace.decided(start_s, end_s)
    last = trace.last(end_s)
    return Phase(
        start_s=start_s,
        end_s=end_s,
        levels_bps=PerLevel(*rates[:3]),
        workloads_bps=dict(zip(names, rates[3:], strict=False)),
        lost_bps=dict(zip(names, rates[3 + len(names) :], strict=True)),
        ceilings_bps=policy.bands.map(lambda band: band.ceiling_bps)
        if last is None
        else last.decision.ceilings_bps,
        contention=last is not None and last.decision.contention,
        reasons=() if last is None else _reason_texts(derive_reasons(last)),
        changes=sum(context.decision.changed for context in decided),
    )


def _reason_texts(reasons: Reasons) -> tuple[str, ...]:
    room = () if reasons.room is None else (reason_text.describe_room(reasons.room),)
    levels = (reason_text.describe_level(level, reasons.levels[level]) for level in Level)
    return (reason_text.describe_contention(reasons.contention), *room, *levels)


def _moments(scenario: Scenario, trace: _Trace) -> Iterator[SeriesPoint]:
    for number in range(int(scenario.length_s / STEP_S + 1e-9)):
        start_s = number * STEP_S
        end_s = (number + 1) * STEP_S
        last = trace.last(end_s)
        if last is not None:
            yield SeriesPoint(
                at_s=round(end_s, 3),
                levels_bps=PerLevel(*trace.rates_bps(start_s, end_s)[:3]),
                ceilings_bps=last.decision.ceilings_bps,
                decision=last.decision,
            )
