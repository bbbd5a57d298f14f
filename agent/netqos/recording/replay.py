"""Recorded rounds run again through the real step, with the recorded policies and, beside it, with others. Pure.

With the recorded policies every decision must be the recorded one again. With others it is told what would have been
decided of the same samples; the traffic itself would have reacted, which no recording knows.

What the loop would have been told under another policy: recorded policies of units, with the amounts of settings.

The node's total stays the recorded one unless the settings give one; each unit keeps its proportion of it. Pure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from netqos.engine.control.reasons import Ground, grounds
from netqos.engine.control.rounds import Steering, decide
from netqos.engine.control.state import LoopPolicy, bands_at
from netqos.engine.control.step import amounts
from netqos.engine.node.bands import resolve_bands
from netqos.engine.node.policy import policy_in_force
from netqos.engine.node.totals import configured_total
from netqos.errors import Rejected
from netqos.model.desired import DesiredDirection
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.quantities import format_bandwidth
from netqos.model.traffic import Decision, Unit
from netqos.recording.format import Gap, Head, RecordedRound, is_a_time
from netqos.recording.format import Policies as FormatPolicies
from netqos.settings.values import Settings

Policies = Mapping[Unit, LoopPolicy]


def policies_under(settings: Settings, recorded: Policies) -> Policies:
    """The policies of the recorded units; `Rejected` with every problem of a policy that cannot be in force."""
    if not policy_in_force(settings, None).enabled:
        hint = "set policy.enable: true"
        raise Rejected("under this policy network QoS is off: nothing would be decided", hint=hint)
    changed: dict[Unit, LoopPolicy] = {}
    problems: list[str] = []
    for direction in Direction:
        units = {unit: policy for unit, policy in recorded.items() if unit.direction is direction}
        if units:
            found, told = _direction(settings, direction, units)
            changed |= found
            problems += told
    if problems:
        raise Rejected(problems[0], hint="correct the policy", problems=tuple(problems))
    return {unit: changed[unit] for unit in recorded}


def _direction(
    settings: Settings, direction: Direction, units: Policies
) -> tuple[dict[Unit, LoopPolicy], list[str]]:
    recorded_bps = _node_total(units)
    total_bps = configured_total(settings, direction) or recorded_bps
    bands = resolve_bands(policy_in_force(settings, None), direction, total_bps)
    under = f"under the total of {format_bandwidth(total_bps)}"
    told = [
        f"{direction.value} {one.level.name}: {one.message} ({under}); {one.hint}" for one in bands.problems
    ]
    whole = DesiredDirection(total_bps=total_bps, levels=bands.levels)
    scaled = {
        unit: _unit(settings, policy, whole, (total_bps, recorded_bps)) for unit, policy in units.items()
    }
    return scaled, told


def _node_total(units: Policies) -> int:
    """The total of a direction: the one that units share, else what their own add up to."""
    shared = [policy.total_bps for policy in units.values() if policy.is_shared]
    return shared[0] if shared else sum(policy.total_bps for policy in units.values())


def _unit(
    settings: Settings, policy: LoopPolicy, whole: DesiredDirection, proportion: tuple[int, int]
) -> LoopPolicy:
    now_bps, recorded_bps = proportion
    total_bps = policy.total_bps * now_bps // recorded_bps
    bands, loop = bands_at(whole, total_bps), settings.loop
    assert bands is not None
    return replace(
        policy,
        total_bps=total_bps,
        bands=bands,
        enter=loop.enter,
        enter_backlogged=loop.enter_backlogged,
        leave=loop.leave,
        hold_s=loop.hold_s,
        most_bps=None if policy.most_bps is None else policy.most_bps * now_bps // recorded_bps,
    )


MOST_SHOWN = 20

Change = Callable[[FormatPolicies], FormatPolicies]


@dataclass(slots=True)
class Tally:
    """What was decided of one unit. Means are weighted by the time between two samples."""

    decisions: int = 0
    seconds: float = 0.0
    contention_s: float = 0.0
    writes: int = 0
    changes: list[int] = field(default_factory=lambda: [0, 0, 0])
    lowest_bps: list[int | None] = field(default_factory=lambda: [None, None, None])
    bit_sums: list[float] = field(default_factory=lambda: [0.0, 0.0, 0.0])
    last: Decision | None = None

    def add(self, made: Decision) -> None:
        """Count one decision. A change is one from the decision before: `changed` is also set by a mere takeover."""
        self.decisions += 1
        self.seconds += made.elapsed_s
        self.contention_s += made.elapsed_s if made.contention else 0.0
        last = self.last or made
        self.writes += amounts(made) != amounts(last)
        for place, ceiling_bps in enumerate(made.ceilings_bps):
            low = self.lowest_bps[place]
            self.lowest_bps[place] = ceiling_bps if low is None else min(low, ceiling_bps)
            self.bit_sums[place] += ceiling_bps * made.elapsed_s
            if tuple(last.ceilings_bps)[place] != ceiling_bps:
                self.changes[place] += 1
        self.last = made

    def mean_bps(self, level: Level) -> int | None:
        """The level's mean ceiling, None where no time passed."""
        return round(self.bit_sums[level.value] / self.seconds) if self.seconds else None


@dataclass(frozen=True, slots=True)
class Difference:
    """Where two courses differ in another way than before: what was decided of the same samples, and from what."""

    line: int
    unix_s: float
    one: Ground
    other: Ground


@dataclass(frozen=True, slots=True)
class Unequal:
    """A recorded decision that is another one when it is run again; None where there is none at all."""

    line: int
    recorded: Decision | None
    again: Decision | None


@dataclass(slots=True)
class Replayed:
    """What a replay has come to."""

    heads: list[Head] = field(default_factory=list)
    gaps: list[Gap] = field(default_factory=list)
    rounds: int = 0
    decisions: int = 0
    policies: dict[Unit, object] = field(default_factory=dict)
    recorded: dict[Unit, Tally] = field(default_factory=dict)
    other: dict[Unit, Tally] = field(default_factory=dict)
    unequal: list[Unequal] = field(default_factory=list)
    unequal_count: int = 0
    differences: list[Difference] = field(default_factory=list)
    differing: int = 0


class _Course:
    """The state of every backend's loop along one set of policies."""

    def __init__(self, change: Change | None = None) -> None:
        self._change = change
        self._steering: dict[str, Steering] = {}
        self._changed: tuple[FormatPolicies | None, FormatPolicies] = (None, {})

    def run(self, recorded: RecordedRound) -> tuple[Ground, ...]:
        """The decisions of a round, each with what it was made from."""
        policies = self._policies(recorded.policies)
        before = self._begin(recorded, policies)
        after, decisions = decide(before, recorded.samples, policies)
        self._steering[recorded.backend] = after
        return grounds(decisions, policies, after.states)

    def _policies(self, recorded: FormatPolicies) -> FormatPolicies:
        if self._change is None:
            return recorded
        if self._changed[0] is not recorded:
            self._changed = recorded, self._change(recorded)
        return self._changed[1]

    def _begin(self, recorded: RecordedRound, policies: FormatPolicies) -> Steering:
        """Where a recording begins anew so does each unit, unless it has another policy and has missed no sample."""
        begins, known = recorded.begins, self._steering.get(recorded.backend)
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
    """Takes what a recording says, entry by entry; everything but the tallies is forgotten again."""

    def __init__(self, change: Change | None = None) -> None:
        """`change` gives the other policies for recorded ones; None: only the recorded ones."""
        self.found = Replayed()
        self._own = _Course()
        self._other = _Course(change) if change is not None else None
        self._apart: set[Unit] = set()

    def take(self, entry: Head | Gap | RecordedRound) -> None:
        """One entry, in order."""
        match entry:
            case Head():
                self.found.heads.append(entry)
            case Gap():
                self.found.gaps.append(entry)
            case RecordedRound():
                try:
                    self._round(entry)
                except (ArithmeticError, AssertionError, LookupError, ValueError) as problem:
                    message = f"these are no values that a loop ever had ({type(problem).__name__})"
                    hint = "the file was changed or is damaged; make another recording"
                    raise Rejected(message, subject=f"line {entry.line}", hint=hint) from None

    def _round(self, entry: RecordedRound) -> None:
        own = self._own.run(entry)
        self.found.rounds += 1
        self.found.decisions += len(entry.decisions)
        self.found.policies |= entry.policies
        self._compare(entry, tuple(ground.decision for ground in own))
        _tally(self.found.recorded, entry.decisions)
        if self._other is not None:
            other = self._other.run(entry)
            _tally(self.found.other, tuple(ground.decision for ground in other))
            self._tell_apart(entry.line, own, other)

    def _compare(self, entry: RecordedRound, again: tuple[Decision, ...]) -> None:
        if again == entry.decisions:
            return
        for recorded, ours in _paired(entry.decisions, again):
            if recorded != ours:
                self.found.unequal_count += 1
                if len(self.found.unequal) < MOST_SHOWN:
                    self.found.unequal.append(Unequal(entry.line, recorded, ours))

    def _tell_apart(self, line: int, own: tuple[Ground, ...], other: tuple[Ground, ...]) -> None:
        by_unit = {ground.decision.unit: ground for ground in other}
        for one in own:
            unit = one.decision.unit
            another = by_unit.get(unit)
            if another is None or _outcome(one.decision) == _outcome(another.decision):
                self._apart.discard(unit)
                continue
            self.found.differing += 1
            is_news = unit not in self._apart or one.decision.changed or another.decision.changed
            if is_news and len(self.found.differences) < MOST_SHOWN:
                unix_s = _when(self.found.heads[-1], one.decision)
                self.found.differences.append(Difference(line, unix_s, one, another))
            self._apart.add(unit)


def _tally(tallies: dict[Unit, Tally], made: tuple[Decision, ...]) -> None:
    for one in made:
        tallies.setdefault(one.unit, Tally()).add(one)


def _when(head: Head, made: Decision) -> float:
    unix_s = head.unix_s + made.at_s - head.at_s
    if not is_a_time(unix_s):
        raise ValueError(f"a tick at {unix_s}")
    return unix_s


def _outcome(made: Decision) -> tuple[bool, PerLevel[int], int | None]:
    return made.contention, made.ceilings_bps, made.room_bps


def _paired(
    recorded: tuple[Decision, ...], again: tuple[Decision, ...]
) -> Iterator[tuple[Decision | None, Decision | None]]:
    ours: Mapping[Unit, Decision] = {one.unit: one for one in again}
    theirs: Mapping[Unit, Decision] = {one.unit: one for one in recorded}
    for unit in dict.fromkeys((*theirs, *ours)):
        yield theirs.get(unit), ours.get(unit)
