"""Find a link's highest sustained rate, and the time that it spent there. Rates are bits per second."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

SUSTAINED_S = 5.0
"""A rate is sustained if it is the mean of this long, which outlasts a slow start and a token bucket's usual burst."""

NEAR = 0.95
"""From this fraction of the highest rate on, the link counts as being at that rate."""


class Interval(NamedTuple):
    """The time between two readings, and the bits that the link carried in it."""

    seconds: float
    bits: int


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
    rate = float(f"{interval.bits / interval.seconds:.3g}")
    times = {**state.seconds_by_rate, rate: state.seconds_by_rate.get(rate, 0.0) + interval.seconds}
    near = {rate: time_s for rate, time_s in times.items() if rate >= NEAR * (highest_bps or 0)}
    return Sustained(highest_bps=highest_bps, seconds_by_rate=near, recent=recent)
