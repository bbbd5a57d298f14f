"""Find a link's highest sustained rate, the time that it spent there, and whether it was faster within the last day.

Rates are bits per second.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from statistics import median
from typing import NamedTuple

from netqos.engine.node.totals import MIN_TOTAL_BPS

SUSTAINED_S = 5.0
"""A rate is sustained if it is the mean of this long, which outlasts a slow start and a token bucket's usual burst."""

NEAR = 0.95
"""From this fraction of the highest rate on, the link counts as being at that rate."""

SLOWER = 0.9
"""Below this fraction of an earlier rate, the link is clearly slower than it was."""

RENEW_S, EXPIRY_S = 3600.0, 86_400.0
"""A rate that recurs is noted once an hour. It then counts for only a day, because a link can become slower."""

HIGHER = 1.02
"""Within that hour, only this multiple of it is noted, so that noise causes no writes to the disk."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reached:
    """A rate that the link kept up throughout `SUSTAINED_S`. `wall_s` is Unix time, which outlasts a reboot."""

    bps: int
    wall_s: float


class Interval(NamedTuple):
    """The time between two readings, and the bits that the link carried in it."""

    seconds: float
    bits: int

    @property
    def bps(self) -> float:
        """The mean rate."""
        return self.bits / self.seconds


@dataclass(frozen=True, slots=True, kw_only=True)
class Sustained:
    """The highest mean over `SUSTAINED_S`, or None before there is one.

    `seconds_by_rate` has the time at each rate that is near it or above, rounded to three digits.
    """

    highest_bps: int | None = None
    seconds_by_rate: Mapping[float, float] = field(default_factory=dict)
    recent: tuple[Interval, ...] = ()

    @property
    def seconds(self) -> float:
        """The time near the highest rate."""
        return sum(self.seconds_by_rate.values()) if self.highest_bps else 0.0


def step(state: Sustained, interval: Interval) -> Sustained:
    """Add an interval."""
    recent = (*state.recent, interval)
    while sum(part.seconds for part in recent[1:]) >= SUSTAINED_S:
        recent = recent[1:]
    highest_bps = state.highest_bps
    if (seconds := sum(part.seconds for part in recent)) >= SUSTAINED_S:
        highest_bps = max(round(sum(part.bits for part in recent) / seconds), highest_bps or 0)
    rate = float(f"{interval.bps:.3g}")
    times = {**state.seconds_by_rate, rate: state.seconds_by_rate.get(rate, 0.0) + interval.seconds}
    near = {rate: time_s for rate, time_s in times.items() if rate >= NEAR * (highest_bps or 0)}
    return Sustained(highest_bps=highest_bps, seconds_by_rate=near, recent=recent)


def note_reached(reached: tuple[Reached, ...], state: Sustained, wall_s: float) -> tuple[Reached, ...]:
    """Add the present rate to those of the last day. A lower rate is kept for the time after a higher one expires."""
    # A time far in the future comes from a wrong clock, and would never expire.
    reached = tuple(rate for rate in reached if -RENEW_S < wall_s - rate.wall_s < EXPIRY_S)
    if state.highest_bps is None:
        return reached
    # A short burst into a queue or a token bucket would raise the mean.
    bps = round(min(part.bps for part in state.recent))
    is_noted = any(bps < HIGHER * rate.bps and wall_s - rate.wall_s < RENEW_S for rate in reached)
    if is_noted or bps < MIN_TOTAL_BPS:
        return reached
    return (*(rate for rate in reached if rate.bps > bps), Reached(bps=bps, wall_s=wall_s))


def was_faster(reached: tuple[Reached, ...], state: Sustained) -> bool:
    """Return whether the link has reached a rate clearly above its present one."""
    if not state.recent:
        return False
    present_bps = median(part.bps for part in state.recent)
    return any(present_bps < SLOWER * rate.bps for rate in reached)
