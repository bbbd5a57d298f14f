"""Trivial forms of the released `netqos.engine.pace`. The control loop now samples at every tick."""

import math
from collections.abc import Iterable

from netqos.engine.control.state import LoopPolicy, UnitState, tick_interval_s
from netqos.model.traffic import Glance
from netqos.settings.values import LoopSettings

QUIET = 0.0
RESTING = 1
LONGEST_REST_S = 1.0
DOZE_AFTER_S = math.inf
DOZING = 1


def is_quiet(before: Glance | None, now: Glance, state: UnitState, policy: LoopPolicy) -> bool:
    """Return False: a sample is never skipped."""
    del before, now, state, policy
    return False


def rest_s(loop: LoopSettings) -> float:
    """Return the usual tick interval."""
    return loop.interval_s


def may_doze(policies: Iterable[LoopPolicy]) -> bool:
    """Return False: an idle node ticks at the usual interval."""
    del policies
    return False


def interval_s(state: UnitState, loop: LoopSettings, *, woke: bool, dozes: bool = False) -> float:
    """Return the time until the unit's next tick, ignoring `woke` and `dozes`."""
    del woke, dozes
    return tick_interval_s(state, loop)
