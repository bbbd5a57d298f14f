"""Format the reasons of a decision as one-line messages for status, history and `explain`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import assert_never

from netqos.engine.control.reasons import (
    Cause,
    ContentionReason,
    LevelReason,
    Reasons,
    RoomCause,
    RoomReason,
    Term,
)
from netqos.model.levels import Level

INDEPENDENT_TERMS = (Term.OWN_CEILING, Term.ROOM, Term.PART)
"""Terms under which a ceiling does not depend on the other levels' traffic."""
TERM_SUFFIXES = {
    Term.OWN_CEILING: ", its own ceiling",
    Term.ROOM: ", all that is available",
    Term.PART: ", this uplink's share of its ceiling",
    Term.GUARANTEE: ", its guarantee",
    Term.FLOOR: ", the minimum for host traffic",
    Term.LEFT: "",
}
"""The text that follows a ceiling's value, by term."""
_SCALES = ((10**12, "T"), (10**9, "G"), (10**6, "M"), (10**3, "k"))


def describe_decision(why: Reasons) -> str:
    """Describe a decision: the contention state, the available capacity, and every level with a lowered ceiling."""
    lowered = [
        level
        for level in Level
        if why.levels[level].term not in INDEPENDENT_TERMS or _backend_override(why.levels[level])
    ]
    listed = [level for level in Level if level in lowered or (level is Level.L0 and is_contention(why))]
    rooms = [describe_room(why.room)] if why.room is not None and why.room.is_reduced else []
    return "; ".join(
        [
            describe_contention(why.contention),
            *rooms,
            *(describe_level(level, why.levels[level]) for level in listed),
        ]
    )


def is_contention(why: Reasons) -> bool:
    """Return whether the unit is in contention."""
    return why.contention.cause is not Cause.BELOW


def describe_contention(why: ContentionReason) -> str:
    """Describe the contention state, such as `contention: 970M of 1G used, 97%, threshold 95%`."""
    used = f"{format_rate(why.used_bps)} of {format_rate(why.total_bps)} used, {_load(why)}"
    match why.cause:
        case Cause.BELOW:
            backlog = " with a backlog" if why.waiting else ""
            return f"no contention: {used}, starts at {_percent(why.threshold)}{backlog}"
        case Cause.SUM:
            return f"contention{_since(why)}: {used}, threshold {_percent(why.threshold)}"
        case Cause.WAITING:
            backlog = _backlogged(why.waiting)
            return f"contention{_since(why)}: {used}, threshold {_percent(why.threshold)} with {backlog}"
        case Cause.BETWEEN:
            return f"contention{_since(why)}: {used}, ends under {_percent(why.threshold)}"
        case Cause.CALM:
            calm = f"for {_seconds(why.calm_s or 0.0)} of {_seconds(why.hold_s)}"
            return f"contention{_since(why)}: {used}, under {_percent(why.threshold)} {calm}"
        case _:
            assert_never(why.cause)


def describe_onset(why: ContentionReason) -> str:
    """Describe the load that started the current contention; empty outside contention."""
    if why.onset is None:
        return ""
    used = f"{format_rate(why.onset.used_bps)} of {format_rate(why.onset.total_bps)}"
    backlog = " with a backlog" if why.onset.waited else ""
    return f"started at {used}{backlog}"


def describe_room(why: RoomReason) -> str:
    """Describe how much of the total is available to the unit, and what uses the remainder."""
    if not why.headroom_bps:
        return _describe_other_traffic(why)
    headroom = f"{format_rate(why.headroom_bps)} stays unused as headroom, to keep other pods fast"
    return f"{_describe_other_traffic(why)}; {headroom}" if why.bps < why.total_bps else headroom


def _describe_other_traffic(why: RoomReason) -> str:
    available = f"{format_rate(why.bps)} of {format_rate(why.total_bps)} available"
    if why.share is RoomCause.OF_UPLINKS:
        return f"{available}: the uplinks share the total by demand"
    if why.bps > why.total_bps - why.beside_bps:
        caveat = "but L1 and L2 keep their guarantees and L0 its minimum"
        return f"{available}: host traffic uses {format_rate(why.beside_bps)}, {caveat}"
    if why.beside_bps:
        return f"{available}: host traffic uses {format_rate(why.beside_bps)}"
    return f"{available}: host traffic is negligible"


def describe_level(level: Level, why: LevelReason) -> str:
    """Describe one level's ceiling, such as `L0 may use 800M: L1 uses nothing and L2 keeps its guarantee of 200M`."""
    if override := _backend_override(why):
        return f"{level.name} may use {override}"
    may = f"{level.name} may use {format_rate(why.ceiling_bps)}"
    given = TERM_SUFFIXES[why.term]
    reserved = "" if why.term in INDEPENDENT_TERMS else _reserved_for_others(level, why)
    if _prints_lower(why.wanted_bps, than=why.ceiling_bps):
        detail = f" ({reserved})" if reserved else ""
        return f"{may} for now: its share is {format_rate(why.wanted_bps)}{given}{detail}, {_why_not_lowered(why)}"
    return f"{may}{given}: {reserved}" if reserved else f"{may}{given}"


def _backend_override(why: LevelReason) -> str:
    if why.written is None or format_rate(why.written.ceiling_bps) == format_rate(why.ceiling_bps):
        return ""
    return f"{format_rate(why.written.ceiling_bps)} instead of {format_rate(why.ceiling_bps)}: {why.written.reason}"


def _why_not_lowered(why: LevelReason) -> str:
    if why.follows_peak:
        return f"the rest is a margin for bursts, reviewed every {_seconds(why.hold_s)}"
    return f"a cut this small waits until the share is steady for {_seconds(why.hold_s)}"


def _prints_lower(bps: int, *, than: int) -> bool:
    return bps < than and format_rate(bps) != format_rate(than)


def _load(why: ContentionReason) -> str:
    share = why.used_bps / why.total_bps
    is_rounded_up = share < why.threshold and _percent(share) == _percent(why.threshold)
    return f"nearly {_percent(share)}" if is_rounded_up else _percent(share)


def format_rate(bps: float) -> str:
    """Format bits per second with four significant digits: `201.5M`, `1G`, `0`."""
    for scale, suffix in _SCALES:
        if bps >= scale * 0.99995:
            return f"{bps / scale:.4g}{suffix}"
    return f"{bps:.0f}"


def _reserved_for_others(level: Level, why: LevelReason) -> str:
    others = [other for other in Level if other is not level]
    return " and ".join(
        _reserved_for(other, why.kept_bps[other], why.guarantees_bps[other]) for other in others
    )


def _reserved_for(level: Level, kept_bps: int, guarantee_bps: int) -> str:
    if kept_bps and kept_bps == guarantee_bps:
        return f"{level.name} keeps its guarantee of {format_rate(kept_bps)}"
    if kept_bps:
        return f"{level.name} gets {format_rate(kept_bps)}"
    return f"{level.name} {'uses nothing' if guarantee_bps else 'has no guarantee'}"


def _since(why: ContentionReason) -> str:
    return "" if not why.since_s else f" for {_seconds(why.since_s)}"


def _backlogged(levels: Iterable[Level]) -> str:
    return f"{' and '.join(level.name for level in levels)} backlogged"


def _percent(share: float) -> str:
    return f"{share * 100:.3g}%"


def _seconds(seconds: float) -> str:
    return f"{seconds:.2f}".rstrip("0").rstrip(".") + "s" if seconds < 10 else f"{seconds:.0f}s"
