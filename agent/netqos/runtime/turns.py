"""Whose turn it is: when each unit of the fast loop is looked at next, and what the last glance at it showed.

Units have absolute due times; a late look is not made up for. Units that are due at almost the same time are looked at
together; those that share a total always are, for the part of one depends on the needs of all.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from netqos.engine import pace
from netqos.engine.unitstate import LoopPolicy
from netqos.model.fleeting import lesser
from netqos.model.traffic import Glance, Unit

TOGETHER_S = 0.01
"""Units that are due so soon after another are looked at with it: one wake-up of the thread costs more than a look."""


@dataclass(slots=True, kw_only=True, eq=False)
class Turn:
    """Of one unit. `rested_s` is when it is sampled even if it is quiet.

    `sharers` are the turns of all that share a total with it, its own too; empty where it has its own total.
    `is_quiet`: a glance was enough at the last look; `was_quiet`: at the one before.
    """

    unit: Unit
    due_s: float
    rested_s: float
    sharers: Sequence[Turn] = ()
    glance: Glance | None = None
    is_quiet: bool = False
    was_quiet: bool = False


class Turns:
    """The turns of all units that are steered. `next_s` is when the next one is due, infinity where there is none."""

    def __init__(self, policies: Mapping[Unit, LoopPolicy], now_s: float) -> None:
        """Everybody is due now, for a sample."""
        self.of = {unit: Turn(unit=unit, due_s=now_s, rested_s=now_s) for unit in policies}
        shared = [turn for unit, turn in self.of.items() if policies[unit].is_shared]
        for turn in shared:
            turn.sharers = [other for other in shared if other.unit.direction is turn.unit.direction]
        self.next_s = now_s if policies else math.inf
        self._doze_after_s = pace.DOZE_AFTER_S if pace.may_doze(policies.values()) else math.inf
        self._awake_s = now_s

    def take(self, now_s: float) -> Sequence[Turn]:
        """The turns that have come, with those that share a total with them; none counts as quiet until it is seen."""
        if self.next_s > now_s:
            return ()
        soon_s, due = now_s + TOGETHER_S, []
        for turn in self.of.values():
            if turn.due_s <= soon_s or (
                turn.sharers and any(other.due_s <= soon_s for other in turn.sharers)
            ):
                turn.was_quiet, turn.is_quiet = turn.is_quiet, False
                due.append(turn)
        return due

    def to_sample(self, due: Sequence[Turn], now_s: float, *, rest_s: float) -> Sequence[Unit]:
        """The units that are not quiet, or share with one that is not, or have rested for `rest_s`."""
        units = []
        for turn in due:
            for other in turn.sharers:
                turn.is_quiet &= other.is_quiet
            if not turn.is_quiet:
                self._awake_s = now_s
            if not turn.is_quiet or turn.rested_s <= now_s + TOGETHER_S:
                turn.rested_s = now_s + rest_s
                units.append(turn.unit)
        return units

    def dozes(self, now_s: float) -> bool:
        """Whether all units have been quiet for so long that they are looked at less often."""
        return now_s - self._awake_s >= self._doze_after_s

    def put_off(self, intervals_s: Mapping[Turn, float], now_s: float) -> None:
        """The next turns of those that were taken: an interval after the last, or after now where that has passed.

        One that was looked at a little before its turn keeps its own times.
        """
        latest_s, next_s = self.next_s + TOGETHER_S, math.inf
        for turn in self.of.values():
            if turn in intervals_s:
                due_s = lesser(turn.due_s, latest_s) + intervals_s[turn]
                turn.due_s = due_s if due_s >= now_s else now_s + intervals_s[turn]
            next_s = lesser(next_s, turn.due_s)
        self.next_s = next_s
