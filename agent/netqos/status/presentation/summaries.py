"""Describe the control loop's decisions for people, with one-second means instead of the rates of one tick.

`netqos.engine.control.reason_text` gives the figures that the loop decided by. They swing from tick to tick, and so
make a healthy node look overloaded or starved.
"""

from __future__ import annotations

from dataclasses import replace

from netqos.engine.control import reason_text
from netqos.engine.control.reason_text import INDEPENDENT_TERMS, TERM_SUFFIXES, format_rate
from netqos.engine.control.reasons import Cause, ContentionReason, LevelReason, Reasons
from netqos.model.levels import Level
from netqos.status.rates.means import Mean

BURST_ALLOWANCE = 0.02
"""HTB's burst lets a second carry this much more than the total. Such a load reads as the total."""

_LENT = "can reclaim its guarantee"


def describe_decision(why: Reasons, mean: Mean) -> str:
    """Describe the load, the available capacity, and every level whose ceiling depends on the others."""
    is_contention = reason_text.is_contention(why)
    levels = [
        describe_level(level, why.levels[level])
        for level in Level
        if why.levels[level].term not in INDEPENDENT_TERMS
        or _is_rewritten(why.levels[level])
        or (level is Level.L0 and is_contention)
    ]
    return "; ".join([describe_direction(why, mean), *levels])


def describe_direction(why: Reasons, mean: Mean) -> str:
    """Describe the load and, if it is less than the total, the available capacity."""
    load = describe_load(why.contention, mean)
    if why.room is None or not why.room.is_reduced:
        return load
    return f"{load}; {reason_text.describe_room(why.room)}"


def describe_load(why: ContentionReason, mean: Mean) -> str:
    """Describe the load, such as `contention for 3s: 970M of 1G used, 97% (1s mean), threshold 95%`."""
    used_bps = sum(mean.rates_bps)
    total_bps = (mean.room_bps - mean.headroom_bps) or why.total_bps
    if used_bps <= total_bps * (1 + BURST_ALLOWANCE):
        used_bps = min(used_bps, total_bps)
    averaged = replace(why, used_bps=used_bps, total_bps=total_bps)
    load, threshold = reason_text.describe_contention(averaged).split("%", 1)
    is_below = used_bps < why.threshold * total_bps
    if is_below != (why.cause in {Cause.BELOW, Cause.CALM}):
        # The tick and the mean are on different sides of the threshold, so naming it would contradict the figure.
        threshold = ", with bursts" if is_below else ""
    return f"{load}% (1s mean){threshold}"


def describe_level(level: Level, why: LevelReason) -> str:
    """Describe a ceiling, such as `L0 may use 700M: L1 can reclaim its guarantee and L2 gets 200M`."""
    if why.term in INDEPENDENT_TERMS or _is_rewritten(why):
        return reason_text.describe_level(level, why)
    suffix = TERM_SUFFIXES[why.term] if why.wanted_bps >= why.ceiling_bps else ""
    first_other, two = (other for other in Level if other is not level)
    others = f"{_reservation(first_other, why)} and {_reservation(two, why)}"
    if others.count(_LENT) == 2:
        others = f"{first_other.name} and {two.name} can reclaim their guarantees"
    return f"{level.name} may use {format_rate(why.ceiling_bps)}{suffix}: {others}"


def _reservation(level: Level, why: LevelReason) -> str:
    """Describe the reservation for another level.

    One below the guarantee is that level's rate in a recent tick, and is not shown. The loop cannot see whether such a
    level needs more; `netqos.status.findings.guarantees` checks that.
    """
    kept_bps = why.kept_bps[level]
    guarantee_bps = why.guarantees_bps[level]
    if kept_bps > guarantee_bps:
        return f"{level.name} gets {format_rate(kept_bps)}"
    if not guarantee_bps:
        return f"{level.name} has no guarantee"
    if kept_bps == guarantee_bps:
        return f"{level.name} keeps its guarantee of {format_rate(kept_bps)}"
    return f"{level.name} {_LENT}"


def _is_rewritten(why: LevelReason) -> bool:
    return why.written is not None and format_rate(why.written.ceiling_bps) != format_rate(why.ceiling_bps)
