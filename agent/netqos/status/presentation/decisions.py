"""Convert the control loop's decisions and their reasons to the API schema."""

from __future__ import annotations

from netqos.engine.control import reason_text
from netqos.engine.control.reasons import (
    Cause,
    ContentionReason,
    DecisionContext,
    ExplainedDecision,
    LevelReason,
    Reasons,
    RoomReason,
    Term,
    derive_reasons,
)
from netqos.host.clock import Clock
from netqos.model.levels import Level
from netqos.model.traffic import Unit
from netqos.status import schema
from netqos.status.presentation import summaries
from netqos.status.presentation.convert import by_level, level_name, node_direction
from netqos.status.rates.means import Mean, RateLog, mean_of_tick
from netqos.status.view import Moment, StreamItem

CACHED_LINES = 512


def decision(
    reasoned: ExplainedDecision, moment: Moment, rates: RateLog | None = None, *, missed: int = 0
) -> schema.DecisionWire:
    """Convert one tick's decision for one shaping point. Without `rates`, the mean covers only that tick."""
    decided = reasoned.decision
    mean = rates.around(decided) if rates is not None else mean_of_tick(decided)
    return schema.DecisionWire(
        device=decided.unit.device,
        direction=node_direction(decided.unit.direction),
        at_s=round(decided.at_s, 6),
        unix_s=round(moment.unix_s(decided.at_s), 6),
        elapsed_s=round(decided.elapsed_s, 6),
        contention=decided.contention,
        room_bps=decided.room_bps,
        headroom_bps=decided.headroom_bps,
        rates_bps=by_level(decided.rates_bps),
        ceilings_bps=by_level(decided.ceilings_bps),
        backlogged=by_level(decided.backlogged),
        reason=reason_code(reasoned.why),
        reason_text=reason_text.describe_decision(reasoned.why),
        why=_why(reasoned.why),
        changed=decided.changed,
        missed=missed,
        mean=schema.MeanWire(
            window_s=round(mean.window_s, 6),
            rates_bps=by_level(mean.rates_bps),
            backlogged=by_level(mean.backlogged),
            text=summaries.describe_load(reasoned.why.contention, mean),
        ),
        summary=summaries.describe_decision(reasoned.why, mean),
    )


def rate_point(unit: Unit, mean: Mean, moment: Moment) -> schema.RatePointWire:
    """Convert one mean of a series."""
    return schema.RatePointWire(
        device=unit.device,
        direction=node_direction(unit.direction),
        unix_s=round(moment.unix_s(mean.at_s), 3),
        window_s=round(mean.window_s, 3),
        rates_bps=by_level(mean.rates_bps),
        ceilings_bps=by_level(mean.ceilings_bps),
        guarantees_bps=by_level(mean.guarantees_bps),
        backlog=by_level(mean.backlog.map(lambda share: round(share, 3))),
        room_bps=mean.room_bps,
        contention=round(mean.contention, 3),
        unenforced=round(mean.unenforced, 3),
    )


def reason_code(reasons: Reasons) -> str:
    """Return the stable code for the term that determined L0's ceiling."""
    if reasons.contention.cause is Cause.BELOW:
        return "no-contention"
    match reasons.levels.l0.term:
        case Term.OWN_CEILING | Term.ROOM | Term.PART:
            return "own-ceiling"
        case Term.GUARANTEE | Term.FLOOR:
            return "own-guarantee"
        case Term.LEFT:
            return "needs-of-others"


def _why(reasons: Reasons) -> schema.WhyWire:
    return schema.WhyWire(
        contention=_contention(reasons.contention),
        room=_room(reasons.room) if reasons.room is not None else None,
        levels={level_name(level): _ceiling(level, reasons.levels[level]) for level in Level},
    )


def _contention(reasons: ContentionReason) -> schema.ContentionWire:
    onset = reasons.onset
    return schema.ContentionWire(
        cause=reasons.cause.value,
        used_bps=reasons.used_bps,
        total_bps=reasons.total_bps,
        threshold=reasons.threshold,
        waiting=[level_name(level) for level in reasons.waiting],
        hold_s=reasons.hold_s,
        calm_s=None if reasons.calm_s is None else round(reasons.calm_s, 6),
        since_s=None if reasons.since_s is None else round(reasons.since_s, 6),
        onset_bps=None if onset is None else onset.used_bps,
        onset_waiting=None if onset is None else onset.waited,
        text=reason_text.describe_contention(reasons),
    )


def _room(reasons: RoomReason) -> schema.RoomWire:
    return schema.RoomWire(
        of=reasons.share.value,
        bps=reasons.bps,
        total_bps=reasons.total_bps,
        beside_bps=reasons.beside_bps,
        text=reason_text.describe_room(reasons),
    )


def _ceiling(level: Level, reasons: LevelReason) -> schema.CeilingWire:
    return schema.CeilingWire(
        term=reasons.term.value,
        ceiling_bps=reasons.ceiling_bps,
        wanted_bps=reasons.wanted_bps,
        kept_bps=by_level(reasons.kept_bps),
        text=reason_text.describe_level(level, reasons),
    )


class TickEncoder:
    """Encodes `/v1/stream` lines. Readers share recent lines, because the reasons cost more than the tick itself."""

    def __init__(self, clock: Clock) -> None:
        """Start with an empty cache."""
        self._clock = clock
        self._cache: dict[int, bytes] = {}

    def encode(
        self, tick: StreamItem[DecisionContext], rates: RateLog | None = None, *, missed: int = 0
    ) -> bytes:
        """Return a tick's JSON line. A line with a `missed` count belongs to one reader and is not cached."""
        if missed:
            return self._encode(tick.item, rates, missed)
        line = self._cache.get(tick.number)
        if line is None:
            line = self._cache[tick.number] = self._encode(tick.item, rates, 0)
            if len(self._cache) > CACHED_LINES:
                del self._cache[next(iter(self._cache))]
        return line

    def _encode(self, context: DecisionContext, rates: RateLog | None, missed: int) -> bytes:
        reasoned = ExplainedDecision(context.decision, derive_reasons(context))
        return schema.encode(decision(reasoned, Moment.now(self._clock), rates, missed=missed)) + b"\n"
