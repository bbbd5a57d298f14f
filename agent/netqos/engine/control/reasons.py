"""Derive the reasons for a decision: why the unit is in contention or not, and which term set each ceiling.

Reasons are computed on demand from the state after the step, so an ordinary tick does not pay for them.
`netqos.engine.control.reason_text` formats them. Rates are bits per second.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, replace

from netqos.engine.control.allocate import l0_floor_bps, needs_bps, shares_bps
from netqos.engine.control.state import LoopPolicy, Onset, UnitState
from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import Decision, Unit, Written


class Cause(enum.Enum):
    """The condition that determines the contention state."""

    BELOW = "below"
    """No contention: the load is below the enter threshold."""
    SUM = "sum"
    """The load is at or above the enter threshold."""
    WAITING = "waiting"
    """There is a backlog, and the load is above the threshold for that case."""
    BETWEEN = "between"
    """Contention continues because the load is not below the leave threshold."""
    CALM = "calm"
    """The load is below the leave threshold, but the hold-down time has not passed."""


class Term(enum.Enum):
    """The term of the allocation algorithm that set a level's ceiling."""

    OWN_CEILING = "own-ceiling"
    ROOM = "room"
    PART = "part"
    GUARANTEE = "guarantee"
    FLOOR = "floor"
    LEFT = "left"


class RoomCause(enum.Enum):
    """The reason why a unit has less than the total: other uplinks, or host traffic."""

    OF_UPLINKS = "uplinks"
    BESIDE_NODE = "node"


@dataclass(frozen=True, slots=True, eq=False)
class DecisionContext:
    """A decision with its context: the policy given to the loop and the state after the step."""

    decision: Decision
    policy: LoopPolicy
    state: UnitState


@dataclass(frozen=True, slots=True, kw_only=True)
class ContentionReason:
    """The load, and the threshold (a fraction of the total) that is relevant to `cause`.

    `since_s` is the duration of the contention so far, and `calm_s` the time spent below the leave threshold.
    """

    cause: Cause
    used_bps: int
    total_bps: int
    threshold: float
    waiting: tuple[Level, ...]
    hold_s: float
    since_s: float | None = None
    calm_s: float | None = None
    onset: Onset | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class RoomReason:
    """The part of the total that is available to a unit. `beside_bps` is the reserve for host traffic."""

    share: RoomCause
    bps: int
    total_bps: int
    beside_bps: int = 0
    headroom_bps: int = 0

    @property
    def is_reduced(self) -> bool:
        """Whether the levels get less than the total."""
        return self.bps - self.headroom_bps < self.total_bps


@dataclass(frozen=True, slots=True, kw_only=True)
class LevelReason:
    """The reason for one level's ceiling.

    - `wanted_bps`: the allocation before damping. It is below `ceiling_bps` while a decrease waits for `hold_s`.
    - `kept_bps`: the bandwidth reserved for each of the other levels.
    - `follows_peak`: the ceiling falls once per hold-down time, to the highest allocation in that period.
    - `written`: the applied value, for a backend that may deviate from `ceiling_bps`.
    """

    term: Term
    ceiling_bps: int
    wanted_bps: int
    kept_bps: PerLevel[int]
    guarantees_bps: PerLevel[int]
    hold_s: float
    follows_peak: bool = False
    written: Written | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Reasons:
    """All reasons for one decision. `room` is None for a unit whose total is never adjusted."""

    contention: ContentionReason
    room: RoomReason | None
    levels: PerLevel[LevelReason]


@dataclass(frozen=True, slots=True)
class ExplainedDecision:
    """A decision and its reasons."""

    decision: Decision
    why: Reasons


def decision_contexts(
    decisions: tuple[Decision, ...], policies: Mapping[Unit, LoopPolicy], states: Mapping[Unit, UnitState]
) -> tuple[DecisionContext, ...]:
    """Pair each decision of a round with its policy and the state after it."""
    return tuple(
        DecisionContext(decision, policies[decision.unit], states[decision.unit]) for decision in decisions
    )


def derive_reasons(ground: DecisionContext) -> Reasons:
    """Derive the reasons for one decision."""
    assert ground.state.policy is not None
    return Reasons(
        contention=_contention(ground, ground.state.policy),
        room=_room(ground),
        levels=_levels(ground, ground.state.policy),
    )


def explain_as_applied(ground: DecisionContext, written: PerLevel[Written] | None) -> ExplainedDecision:
    """Return a decision and its reasons with the ceilings that the backend applied, if `written` gives them."""
    reasons = derive_reasons(ground)
    if written is None:
        return ExplainedDecision(ground.decision, reasons)
    decision = replace(ground.decision, ceilings_bps=written.map(lambda applied: applied.ceiling_bps))
    levels = PerLevel(*(replace(reasons.levels[level], written=written[level]) for level in Level))
    return ExplainedDecision(decision, replace(reasons, levels=levels))


def _contention(context: DecisionContext, policy: LoopPolicy) -> ContentionReason:
    decision = context.decision
    state = context.state
    calm_s = None if state.calm_since_s is None else decision.at_s - state.calm_since_s
    cause, threshold = _cause(context, policy)
    return ContentionReason(
        cause=cause,
        used_bps=sum(decision.rates_bps),
        total_bps=policy.total_bps - decision.headroom_bps,
        threshold=threshold,
        waiting=tuple(level for level in Level if decision.backlogged[level]),
        hold_s=policy.hold_s,
        since_s=None if state.onset is None else decision.at_s - state.onset.at_s,
        calm_s=calm_s,
        onset=state.onset,
    )


def _cause(context: DecisionContext, policy: LoopPolicy) -> tuple[Cause, float]:
    decision = context.decision
    load = sum(decision.rates_bps) / (policy.total_bps - decision.headroom_bps)
    if not decision.contention:
        return Cause.BELOW, policy.enter_backlogged if any(decision.backlogged) else policy.enter
    if load >= policy.enter:
        return Cause.SUM, policy.enter
    if any(decision.backlogged) and load > policy.enter_backlogged:
        return Cause.WAITING, policy.enter_backlogged
    return (Cause.BETWEEN if load >= policy.leave else Cause.CALM), policy.leave


def _room(context: DecisionContext) -> RoomReason | None:
    decision = context.decision
    policy = context.policy
    if decision.room_bps is None:
        return None
    if policy.is_shared:
        return RoomReason(share=RoomCause.OF_UPLINKS, bps=decision.room_bps, total_bps=policy.total_bps)
    host_bps = context.state.room.kept_bps
    return RoomReason(
        share=RoomCause.BESIDE_NODE,
        bps=decision.room_bps,
        total_bps=policy.total_bps,
        beside_bps=host_bps,
        headroom_bps=decision.headroom_bps,
    )


def _levels(context: DecisionContext, policy: LoopPolicy) -> PerLevel[LevelReason]:
    decision = context.decision
    state = context.state
    bands = policy.bands
    reserved = (
        _reserved_for_others(context, policy) if decision.contention else PerLevel(*[PerLevel(0, 0, 0)] * 3)
    )
    desired = state.wanted_bps or decision.ceilings_bps
    guarantees = bands.map(lambda band: band.guarantee_bps)

    def level_why(level: Level) -> LevelReason:
        remaining_bps = policy.total_bps - sum(reserved[level])
        is_adjusted = decision.contention and (level is Level.L0 or not policy.lends)
        term = _term(level, remaining_bps, bands[level]) if is_adjusted else Term.OWN_CEILING
        is_reduced = bands[level].ceiling_bps < context.policy.bands[level].ceiling_bps
        is_part = bands[level].ceiling_bps < policy.total_bps
        reduced_term = Term.PART if is_part else Term.ROOM
        return LevelReason(
            term=reduced_term if term is Term.OWN_CEILING and is_reduced else term,
            ceiling_bps=decision.ceilings_bps[level],
            wanted_bps=desired[level],
            kept_bps=reserved[level],
            guarantees_bps=guarantees,
            hold_s=policy.hold_s,
            follows_peak=level is Level.L0 and state.peak is not None,
        )

    return PerLevel(*(level_why(level) for level in Level))


def _reserved_for_others(context: DecisionContext, policy: LoopPolicy) -> PerLevel[PerLevel[int]]:
    """Return, for each level, the bandwidth that the allocation reserves for the other two."""
    decision = context.decision
    bands = policy.bands
    needs = needs_bps(
        bands=bands, rates_bps=decision.rates_bps, backlogged=decision.backlogged, headroom=policy.headroom
    )
    for_l0 = needs
    if policy.lends:
        for_l0 = PerLevel(*(min(tick[level] for tick in context.state.needs) for level in Level))
    given = shares_bps(total_bps=policy.total_bps, bands=bands, needs=needs)
    return PerLevel(
        PerLevel(0, min(for_l0.l1, bands.l1.guarantee_bps), min(for_l0.l2, bands.l2.guarantee_bps)),
        PerLevel(given.l0, 0, min(needs.l2, bands.l2.guarantee_bps)),
        PerLevel(given.l0, given.l1, 0),
    )


def _term(level: Level, remaining_bps: int, band: Band) -> Term:
    least_bps = l0_floor_bps(band) if level is Level.L0 else band.guarantee_bps
    if remaining_bps >= band.ceiling_bps:
        return Term.OWN_CEILING
    if remaining_bps > least_bps:
        return Term.LEFT
    return Term.GUARANTEE if least_bps == band.guarantee_bps else Term.FLOOR
