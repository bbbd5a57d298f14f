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

TRIAL_S: Final = 2.5
"""terway-qos applies a ceiling within a second, which leaves two readings in which L0 can grow."""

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

    A trial is running while `began_s` is set, and L0 had the rate `began_with` then. The next may start at `due_s`,
    or as soon as L0 is far above `peak`, its highest rate in the trials that did not help.
    """

    began_s: float | None = None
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
            return replace(trial, began_s=now_s, began_with=rates.l0, peak=max(trial.peak, rates.l0))
        return trial
    if now_s - trial.began_s < TRIAL_S:
        return replace(trial, peak=max(trial.peak, rates.l0))
    if is_served:
        return Trial()
    if rates.l0 - trial.began_with > row.total / STEPS:
        return Trial(began_s=now_s, began_with=rates.l0, peak=rates.l0)
    backoff_s = min(MAX_BACKOFF_S, max(FIRST_BACKOFF_S, 2 * trial.backoff_s))
    return Trial(peak=max(trial.peak, rates.l0), backoff_s=backoff_s, due_s=now_s + backoff_s)
