"""Replay recorded rounds through the real control step, with the recorded policies and optionally with others.

Under the recorded policies every decision must equal the recorded one. Under other policies the replay shows what
the loop would have decided from the same samples; it cannot show how the traffic would have reacted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from netqos.engine.control.reasons import DecisionContext, decision_contexts
from netqos.engine.control.rounds import Steering, decide
from netqos.engine.control.state import LoopPolicy, scale_bands
from netqos.engine.control.step import applied_values
from netqos.engine.node.bands import resolve_bands
from netqos.engine.node.policy import merge_policies
from netqos.engine.node.totals import configured_total
from netqos.errors import Rejected
from netqos.model.desired import DesiredDirection
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.quantities import format_bandwidth
from netqos.model.traffic import Decision, Unit
from netqos.recording.format import DAMAGED_HINT, Gap, Header, Policies, RecordedRound, is_valid_timestamp
from netqos.settings.values import Settings

MAX_SHOWN = 20

Change = Callable[[Policies], Policies]


def policies_under(settings: Settings, recorded: Policies) -> Policies:
    """Return the recorded units' policies under other settings. Raises `Rejected` with all problems of the policy.

    The node keeps its recorded total unless the settings give one, and each unit keeps its proportion of it.
    """
    if not merge_policies(settings, None).enabled:
        hint = "set policy.enable: true"
        raise Rejected("network QoS is off in this policy, so there is nothing to compare", hint=hint)
    changed: dict[Unit, LoopPolicy] = {}
    problems: list[str] = []
    for direction in Direction:
        units = {unit: policy for unit, policy in recorded.items() if unit.direction is direction}
        if units:
            policies, messages = _direction_policies(settings, direction, units)
            changed |= policies
            problems += messages
    if problems:
        raise Rejected(problems[0], hint="correct the policy", problems=tuple(problems))
    return {unit: changed[unit] for unit in recorded}


def _direction_policies(
    settings: Settings, direction: Direction, units: Policies
) -> tuple[dict[Unit, LoopPolicy], list[str]]:
    recorded_bps = _node_total(units)
    total_bps = configured_total(settings, direction) or recorded_bps
    bands = resolve_bands(merge_policies(settings, None), direction, total_bps)
    under = f"under the total of {format_bandwidth(total_bps)}"
    messages = [
        f"{direction.value} {problem.level.name}: {problem.message} ({under}); {problem.hint}"
        for problem in bands.problems
    ]
    node = DesiredDirection(total_bps=total_bps, levels=bands.levels)
    scaled = {
        unit: _unit_policy(settings, policy, node, (total_bps, recorded_bps))
        for unit, policy in units.items()
    }
    return scaled, messages


def _node_total(units: Policies) -> int:
    """Return the total of one direction: the shared total, or else the sum of the units' own."""
    shared = [policy.total_bps for policy in units.values() if policy.is_shared]
    return shared[0] if shared else sum(policy.total_bps for policy in units.values())


def _unit_policy(
    settings: Settings, policy: LoopPolicy, node: DesiredDirection, proportion: tuple[int, int]
) -> LoopPolicy:
    now_bps, recorded_bps = proportion
    total_bps = policy.total_bps * now_bps // recorded_bps
    bands = scale_bands(node, total_bps)
    loop = settings.loop
    assert bands is not None
    return replace(
        policy,
        total_bps=total_bps,
        bands=bands,
        enter=loop.enter,
        enter_backlogged=loop.enter_backlogged,
        leave=loop.leave,
        hold_s=loop.hold_s,
        # A recorded 0 stays, because the recording does not say whether there was a bystander.
        max_headroom_bps=policy.max_headroom_bps and round(total_bps * loop.ingress_headroom),
        min_headroom_bps=policy.min_headroom_bps * now_bps // recorded_bps,
        most_bps=None if policy.most_bps is None else policy.most_bps * now_bps // recorded_bps,
    )


@dataclass(slots=True)
class UnitStatistics:
    """Statistics of one unit's decisions. Means are weighted by the time between samples."""

    decisions: int = 0
    seconds: float = 0.0
    contention_s: float = 0.0
    writes: int = 0
    changes: list[int] = field(default_factory=lambda: [0, 0, 0])
    lowest_bps: list[int | None] = field(default_factory=lambda: [None, None, None])
    bit_sums: list[float] = field(default_factory=lambda: [0.0, 0.0, 0.0])
    last: Decision | None = None

    def add(self, made: Decision) -> None:
        """Count one decision.

        Changes are counted against the previous decision, because `changed` is also set when a fast path is
        reattached.
        """
        self.decisions += 1
        self.seconds += made.elapsed_s
        self.contention_s += made.elapsed_s if made.contention else 0.0
        last = self.last or made
        self.writes += applied_values(made) != applied_values(last)
        for index, ceiling_bps in enumerate(made.ceilings_bps):
            low = self.lowest_bps[index]
            self.lowest_bps[index] = ceiling_bps if low is None else min(low, ceiling_bps)
            self.bit_sums[index] += ceiling_bps * made.elapsed_s
            if tuple(last.ceilings_bps)[index] != ceiling_bps:
                self.changes[index] += 1
        self.last = made

    def mean_bps(self, level: Level) -> int | None:
        """Return the level's mean ceiling, or None if no time has passed."""
        return round(self.bit_sums[level.value] / self.seconds) if self.seconds else None


@dataclass(frozen=True, slots=True)
class Difference:
    """A round in which the two policies begin to differ or differ in a new way, with both decisions."""

    line: int
    unix_s: float
    baseline: DecisionContext
    other: DecisionContext


@dataclass(frozen=True, slots=True)
class Mismatch:
    """A recorded decision that the replay did not reproduce. None stands for a missing decision."""

    line: int
    recorded: Decision | None
    again: Decision | None


@dataclass(slots=True)
class ReplayResult:
    """The result of a replay."""

    heads: list[Header] = field(default_factory=list)
    gaps: list[Gap] = field(default_factory=list)
    rounds: int = 0
    decisions: int = 0
    policies: dict[Unit, object] = field(default_factory=dict)
    recorded: dict[Unit, UnitStatistics] = field(default_factory=dict)
    other: dict[Unit, UnitStatistics] = field(default_factory=dict)
    unequal: list[Mismatch] = field(default_factory=list)
    unequal_count: int = 0
    differences: list[Difference] = field(default_factory=list)
    differing: int = 0


class _Run:
    """The state of every backend's loop under one set of policies."""

    def __init__(self, change: Change | None = None) -> None:
        self._change = change
        self._steering: dict[str, Steering] = {}
        self._changed: tuple[Policies | None, Policies] = (None, {})

    def run(self, recorded: RecordedRound) -> tuple[DecisionContext, ...]:
        """Replay one round and return its decisions."""
        policies = self._policies(recorded.policies)
        before = self._starting_state(recorded, policies)
        after, decisions = decide(before, recorded.samples, policies)
        self._steering[recorded.backend] = after
        return decision_contexts(decisions, policies, after.states)

    def _policies(self, recorded: Policies) -> Policies:
        if self._change is None:
            return recorded
        if self._changed[0] is not recorded:
            self._changed = recorded, self._change(recorded)
        return self._changed[1]

    def _starting_state(self, recorded: RecordedRound, policies: Policies) -> Steering:
        """Return the round's starting state.

        A recorded state line resets each unit, except one that runs under a different policy and has missed no
        sample.
        """
        begins = recorded.begins
        known = self._steering.get(recorded.backend)
        if begins is None:
            assert known is not None
            return known
        if known is None:
            return begins
        kept = {
            unit: known.states[unit]
            for unit in begins.states.keys() & known.states.keys()
            if policies.get(unit) != recorded.policies.get(unit)
            and known.states[unit].base == begins.states[unit].base
        }
        return Steering(states={**begins.states, **kept}, sharing=known.sharing) if kept else begins


class Replay:
    """Replays a recording entry by entry, keeping only statistics and the first differences."""

    def __init__(self, change: Change | None = None) -> None:
        """Start a replay. `change` maps the recorded policies to those to compare with, if any."""
        self.comparison = ReplayResult()
        self._own = _Run()
        self._other = _Run(change) if change is not None else None
        self._differing: set[Unit] = set()

    def take(self, entry: Header | Gap | RecordedRound) -> None:
        """Process the next entry. Raises `Rejected` for values that the control step cannot process."""
        match entry:
            case Header():
                self.comparison.heads.append(entry)
            case Gap():
                self.comparison.gaps.append(entry)
            case RecordedRound():
                try:
                    self._round(entry)
                except (ArithmeticError, AssertionError, LookupError, ValueError) as problem:
                    message = f"the control loop cannot have produced these values ({type(problem).__name__})"
                    raise Rejected(message, subject=f"line {entry.line}", hint=DAMAGED_HINT) from None

    def _round(self, entry: RecordedRound) -> None:
        own = self._own.run(entry)
        self.comparison.rounds += 1
        self.comparison.decisions += len(entry.decisions)
        self.comparison.policies |= entry.policies
        self._compare(entry, tuple(context.decision for context in own))
        _tally(self.comparison.recorded, entry.decisions)
        if self._other is not None:
            other = self._other.run(entry)
            _tally(self.comparison.other, tuple(context.decision for context in other))
            self._record_differences(entry.line, own, other)

    def _compare(self, entry: RecordedRound, again: tuple[Decision, ...]) -> None:
        if again == entry.decisions:
            return
        for recorded, replayed in _paired(entry.decisions, again):
            if recorded != replayed:
                self.comparison.unequal_count += 1
                if len(self.comparison.unequal) < MAX_SHOWN:
                    self.comparison.unequal.append(Mismatch(entry.line, recorded, replayed))

    def _record_differences(
        self, line: int, own: tuple[DecisionContext, ...], other: tuple[DecisionContext, ...]
    ) -> None:
        by_unit = {context.decision.unit: context for context in other}
        for baseline in own:
            unit = baseline.decision.unit
            alternative = by_unit.get(unit)
            if alternative is None or _outcome(baseline.decision) == _outcome(alternative.decision):
                self._differing.discard(unit)
                continue
            self.comparison.differing += 1
            is_new = unit not in self._differing or baseline.decision.changed or alternative.decision.changed
            if is_new and len(self.comparison.differences) < MAX_SHOWN:
                unix_s = _unix_time(self.comparison.heads[-1], baseline.decision)
                self.comparison.differences.append(Difference(line, unix_s, baseline, alternative))
            self._differing.add(unit)


def _tally(tallies: dict[Unit, UnitStatistics], decisions: tuple[Decision, ...]) -> None:
    for decision in decisions:
        tallies.setdefault(decision.unit, UnitStatistics()).add(decision)


def _unix_time(head: Header, decision: Decision) -> float:
    unix_s = head.unix_s + decision.at_s - head.at_s
    if not is_valid_timestamp(unix_s):
        raise ValueError(f"a tick at {unix_s}")
    return unix_s


def _outcome(decision: Decision) -> tuple[bool, PerLevel[int], int | None]:
    return decision.contention, decision.ceilings_bps, decision.room_bps


def _paired(
    recorded: tuple[Decision, ...], again: tuple[Decision, ...]
) -> Iterator[tuple[Decision | None, Decision | None]]:
    replayed: Mapping[Unit, Decision] = {decision.unit: decision for decision in again}
    stored: Mapping[Unit, Decision] = {decision.unit: decision for decision in recorded}
    for unit in dict.fromkeys((*stored, *replayed)):
        yield stored.get(unit), replayed.get(unit)
