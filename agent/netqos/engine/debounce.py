"""Decide when a repeated sign becomes a finding, and when that finding ends."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

K = TypeVar("K")


class Streak(NamedTuple):
    """One subject's hits since `since_s`: the number of consecutive ones, and the sum of all their amounts.

    `confirmed_s` is the time of the last hit that met the thresholds, or None before the first.
    """

    since_s: float
    hits: int = 0
    total: int = 0
    confirmed_s: float | None = None

    @property
    def is_raised(self) -> bool:
        """Whether the subject is reported."""
        return self.confirmed_s is not None


@dataclass(frozen=True, slots=True, kw_only=True)
class Debounce:
    """Raises after `raise_hits` consecutive hits that span `raise_s`, and clears at a miss `clear_s` after the last."""

    raise_hits: int = 1
    raise_s: float = 0.0
    clear_s: float = 0.0

    def step(
        self, streaks: Mapping[K, Streak], hits: Mapping[K, int], now_s: float, *, span_s: float = 0.0
    ) -> dict[K, Streak]:
        """Add a check of the last `span_s`. `hits` has an amount, such as packets; any other subject is a miss."""
        updated = {
            key: streak._replace(hits=0)
            for key, streak in streaks.items()
            if streak.confirmed_s is not None and now_s - streak.confirmed_s < self.clear_s
        }
        for key, amount in hits.items():
            since_s, count, total, confirmed_s = streaks.get(key, Streak(now_s - span_s))
            if count + 1 >= self.raise_hits and now_s - since_s >= self.raise_s:
                confirmed_s = now_s
            updated[key] = Streak(since_s, count + 1, total + amount, confirmed_s)
        return updated
