"""Notice that one direction of the link stays at one rate, although it is not full by its total.

A link counts as full only near its total. If the total is 100M and the link carries 60M, it never does, while a job
delays every service. The only sign in the counters is a rate that stays at 60M. A job with a slow server gives the
same sign, so the rate only keeps netqos from saying that the link had room.

`netqos.engine.capacity.plateau` raises a warning on stronger evidence: it also needs lost packets, which only an
enforcing agent can count. Rates are bits per second.
"""

from __future__ import annotations

from dataclasses import dataclass
from statistics import median_low
from typing import Final

from netqos.engine.capacity.baseline import is_near
from netqos.engine.capacity.plateau import FLAT
from netqos.engine.node.totals import MIN_TOTAL_BPS
from netqos.engine.sustained import SLOWER, Interval

_INTERVALS, _MIN_FLAT = 8, 6
"""A rate is steady if six of the last eight intervals are near their median. A machine may stall in the others."""

KEEP_S: Final = 300.0
"""The rate is kept for as long as the time at a full link."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SteadyRate:
    """`bps` is the steady rate, last seen `age_s` ago, or None. `recent_bps` has the latest intervals' rates.

    With `has_risen`, the link has just begun to carry a rate that would count if it stayed.
    """

    bps: int | None = None
    age_s: float = 0.0
    recent_bps: tuple[float, ...] = ()
    has_risen: bool = False

    @property
    def is_undecided(self) -> bool:
        """Whether there are too few intervals to rule out a steady rate."""
        return self.bps is None and (self.has_risen or len(self.recent_bps) < _INTERVALS)


def step(
    state: SteadyRate, interval: Interval, *, is_explained: bool, reached_bps: int, baseline_bps: int | None
) -> SteadyRate:
    """Add an interval of about a second.

    Its rate `is_explained` if the link was full by its total, or if netqos itself held the traffic at that rate.
    `reached_bps` is the highest rate of the last day. A link that was clearly faster is not the bottleneck now, unless
    the machine has fallen to its baseline.
    """

    def could_be_link(bps: float) -> bool:
        return bps >= MIN_TOTAL_BPS and (bps >= SLOWER * reached_bps or is_near(bps, baseline_bps))

    recent_bps = (*state.recent_bps, 0 if is_explained else interval.bps)[-_INTERVALS:]
    median_bps = median_low(recent_bps)
    flat_count = sum(abs(bps - median_bps) <= FLAT * median_bps for bps in recent_bps)
    if flat_count >= _MIN_FLAT and could_be_link(median_bps):
        return SteadyRate(bps=round(median_bps), recent_bps=recent_bps)
    age_s = state.age_s + interval.seconds
    if state.bps and age_s < KEEP_S and could_be_link(state.bps):
        return SteadyRate(bps=state.bps, age_s=age_s, recent_bps=recent_bps)
    latest_bps = min(recent_bps[-2:])
    has_risen = latest_bps > 2 * max(recent_bps[:2]) and could_be_link(latest_bps)
    return SteadyRate(recent_bps=recent_bps, has_risen=has_risen)
