"""How soon a unit of the fast loop is looked at again, and whether a glance at it is enough. Pure.

A glance is one counter, read at the loop's usual interval for a tenth of what a sample and a step cost. While what it
shows is so little that no step could begin contention, samples are taken only at a resting unit's interval. The first
glance that shows more is followed by a sample at once, and by the next one after the short interval, since the first
tells the mean of all of the rest. So contention is noticed at most one short interval later than if every look had been
a sample.

Where the mechanism lends by itself, a node on which every unit has been quiet for long dozes: its glances are twice as
far apart, so contention may be noticed one usual interval later. Until then levels are served as by HTB alone, which
keeps every guarantee.
"""

from __future__ import annotations

from collections.abc import Iterable

from netqos.engine.unitstate import LoopPolicy, UnitState
from netqos.model.fleeting import greater, lesser
from netqos.model.traffic import Glance
from netqos.settings.values import LoopSettings

QUIET = 0.5
"""A unit is quiet below this share of the load from which on contention could begin.

The exact bound is 1, as both are measured over the same time; the rest is for devices that count less than HTB does.
"""

RESTING = 10
"""A resting unit is sampled once in this many intervals, and once in `LONGEST_REST_S`."""

LONGEST_REST_S = 1.0

DOZE_AFTER_S = 5.0
"""The time for which all units must have been quiet."""

DOZING = 2
"""Usual intervals between two glances of a node that dozes."""


def is_quiet(before: Glance | None, now: Glance, state: UnitState, policy: LoopPolicy) -> bool:
    """Whether no step could have begun contention by what was carried between two glances, and nothing is pending."""
    if before is None or state.contention or state.base is None or state.wanted_bps != state.ceilings_bps:
        return False
    elapsed_s, carried = now.taken_at_s - before.taken_at_s, now.carried_bytes - before.carried_bytes
    total_bps = policy.total_bps
    if policy.is_shared:  # a level's part of its ceiling is moved too, however little the uplink carries
        total_bps = min(state.room_bps or total_bps, *(state.ceilings_bps or (total_bps,)))
    most_bps = QUIET * min(policy.enter, policy.enter_backlogged) * total_bps
    return elapsed_s > 0 and 0 <= carried * 8 <= most_bps * elapsed_s


def rest_s(loop: LoopSettings) -> float:
    """The longest time between two samples of a unit that is quiet."""
    return greater(loop.interval_s, lesser(RESTING * loop.interval_s, LONGEST_REST_S))


def may_doze(policies: Iterable[LoopPolicy]) -> bool:
    """Whether nobody waits for the loop to be given what is free: each unit lends by itself, and has its own total."""
    return all(policy.lends and not policy.is_shared for policy in policies)


def interval_s(state: UnitState, loop: LoopSettings, *, woke: bool, dozes: bool = False) -> float:
    """Seconds until the next look at a unit: short in contention, and after the first sample that ends a rest."""
    if state.contention or woke:
        return loop.contended_interval_s
    return loop.interval_s * DOZING if dozes else loop.interval_s
