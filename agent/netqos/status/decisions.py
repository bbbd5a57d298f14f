"""From the loop's decisions and their reasons to the wire, each sentence with its figures. Pure.

The lines of the stream. Each is made once, however many read it; reasons cost more than all the rest of a tick.
"""

from __future__ import annotations

from netqos.engine.control import reason_text
from netqos.engine.control.reasons import (
    Cause,
    ContentionWhy,
    Ground,
    LevelWhy,
    Reasoned,
    RoomWhy,
    Term,
    Why,
    why,
)
from netqos.host.clock import Clock
from netqos.model.levels import Level
from netqos.status import schema
from netqos.status.convert import by_level, level_name, way
from netqos.status.view import Moment, Numbered


def decision(reasoned: Reasoned, moment: Moment, *, missed: int = 0) -> schema.DecisionWire:
    """One tick of one unit."""
    made = reasoned.decision
    return schema.DecisionWire(
        device=made.unit.device,
        direction=way(made.unit.direction),
        at_s=round(made.at_s, 6),
        unix_s=round(moment.unix_s(made.at_s), 6),
        elapsed_s=round(made.elapsed_s, 6),
        contention=made.contention,
        room_bps=made.room_bps,
        rates_bps=by_level(made.rates_bps),
        ceilings_bps=by_level(made.ceilings_bps),
        backlogged=by_level(made.backlogged),
        reason=reason_code(reasoned.why),
        reason_text=reason_text.whole(reasoned.why),
        why=_why(reasoned.why),
        changed=made.changed,
        missed=missed,
    )


def reason_code(found: Why) -> str:
    """The stable name of what set L0's ceiling."""
    if found.contention.cause is Cause.BELOW:
        return "no-contention"
    match found.levels.l0.term:
        case Term.OWN_CEILING | Term.ROOM | Term.PART:
            return "own-ceiling"
        case Term.GUARANTEE | Term.FLOOR:
            return "own-guarantee"
        case Term.LEFT:
            return "needs-of-others"


def _why(found: Why) -> schema.WhyWire:
    return schema.WhyWire(
        contention=_contention(found.contention),
        room=_room(found.room) if found.room is not None else None,
        levels={level_name(level): _ceiling(level, found.levels[level]) for level in Level},
    )


def _contention(found: ContentionWhy) -> schema.ContentionWire:
    onset = found.onset
    return schema.ContentionWire(
        cause=found.cause.value,
        used_bps=found.used_bps,
        total_bps=found.total_bps,
        threshold=found.threshold,
        waiting=[level_name(level) for level in found.waiting],
        hold_s=found.hold_s,
        calm_s=None if found.calm_s is None else round(found.calm_s, 6),
        since_s=None if found.since_s is None else round(found.since_s, 6),
        onset_bps=None if onset is None else onset.used_bps,
        onset_waiting=None if onset is None else onset.waited,
        text=reason_text.of_contention(found),
    )


def _room(found: RoomWhy) -> schema.RoomWire:
    return schema.RoomWire(
        of=found.share.value,
        bps=found.bps,
        total_bps=found.total_bps,
        beside_bps=found.beside_bps,
        text=reason_text.of_room(found),
    )


def _ceiling(level: Level, found: LevelWhy) -> schema.CeilingWire:
    return schema.CeilingWire(
        term=found.term.value,
        ceiling_bps=found.ceiling_bps,
        wanted_bps=found.wanted_bps,
        kept_bps=by_level(found.kept_bps),
        text=reason_text.of_level(level, found),
    )


KEPT = 512


class TickLines:
    """Makes lines of ticks, and keeps the newest for those who read a little later."""

    def __init__(self, clock: Clock) -> None:
        """Nothing is made yet."""
        self._clock = clock
        self._made: dict[int, bytes] = {}

    def line(self, tick: Numbered[Ground], *, missed: int = 0) -> bytes:
        """One line; `missed` before it is told to the one reader who did."""
        if missed:
            return self._make(tick.item, missed)
        found = self._made.get(tick.number)
        if found is None:
            found = self._made[tick.number] = self._make(tick.item, 0)
            if len(self._made) > KEPT:
                del self._made[next(iter(self._made))]
        return found

    def _make(self, ground: Ground, missed: int) -> bytes:
        reasoned = Reasoned(ground.decision, why(ground))
        return schema.encode(decision(reasoned, Moment.now(self._clock), missed=missed)) + b"\n"
