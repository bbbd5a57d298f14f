"""Find out whether L0 is starved, by reserving its guarantee for a few seconds.

terway-qos shows no backlog, and sees no overload on a line that carries little more than the total. So an L0 that
loses against many flows of L1 and L2 looks like one that needs little. Rates are bytes per second.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

from netqos.model.levels import PerLevel
from netqos_terway.rates import STEPS, Row

ROOM_S: Final = 1.5
"""The time that L0 has to grow once L1 and L2 have made room: two readings.

They take up to four seconds for that: terway-qos applies a ceiling within a second, and its buckets hold another.
"""
MAX_TRIAL_S: Final = 7.5
"""Ends a trial in which they seem to make no room, because the meter also counts a flood that terway-qos drops."""

FIRST_BACKOFF_S: Final = 30.0
MAX_BACKOFF_S: Final = 120.0

_FULL: Final = 0.85
"""The load from which L0 may be starved. The meter counts neither Ethernet headers nor the host's traffic."""
_ACTIVE: Final = 0.005
"""The part of the total below which L0 counts as idle."""
_SERVED: Final = 0.9
"""The part of its guarantee from which L0 needs no help: the control loop keeps a margin above its rate."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """One direction's state.

    A trial is running while `began_s` is set, and L0 had the rate `began_with` then. Until `crowded_s`, L1 and L2
    had not made room. The next may start at `due_s`, or as soon as L0 is far above `peak`, its highest rate in the
    trials that did not help.
    """

    began_s: float | None = None
    crowded_s: float = 0.0
    began_with: int = 0
    peak: int = 0
    backoff_s: float = 0.0
    due_s: float = -math.inf

    def reserved(self, row: Row) -> int:
        """Return the rate that L1 and L2 must leave to L0."""
        return 0 if self.began_s is None else row.levels.l0.low


def step(trial: Trial, row: Row, rates: PerLevel[int], now_s: float) -> Trial:
    """Process one reading of the levels' rates. `row` has the policy's values."""
    is_served = rates.l0 >= _SERVED * row.levels.l0.low
    if trial.began_s is None:
        has_new_demand = rates.l0 - trial.peak > min(trial.peak + _ACTIVE * row.total, row.total / STEPS)
        may_be_starved = not is_served and rates.l0 > _ACTIVE * row.total and sum(rates) >= _FULL * row.total
        if may_be_starved and (now_s >= trial.due_s or has_new_demand):
            return _begun(trial, rates.l0, now_s)
        return trial
    is_crowded = rates.l1 + rates.l2 > row.total - row.levels.l0.low / 2
    crowded_s = now_s if is_crowded else trial.crowded_s
    if now_s - crowded_s < ROOM_S and now_s - trial.began_s < MAX_TRIAL_S:
        return replace(trial, crowded_s=crowded_s, peak=max(trial.peak, rates.l0))
    if is_served:
        return Trial()
    if rates.l0 - trial.began_with > row.total / STEPS:
        return _begun(Trial(), rates.l0, now_s)
    backoff_s = min(MAX_BACKOFF_S, max(FIRST_BACKOFF_S, 2 * trial.backoff_s))
    return Trial(peak=max(trial.peak, rates.l0), backoff_s=backoff_s, due_s=now_s + backoff_s)


def _begun(trial: Trial, l0_rate: int, now_s: float) -> Trial:
    return replace(trial, began_s=now_s, crowded_s=now_s, began_with=l0_rate, peak=max(trial.peak, l0_rate))
