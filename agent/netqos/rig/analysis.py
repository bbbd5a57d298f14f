"""Compute windowed rates, convergence times and percentiles from recorded traffic.

A `Series` holds timestamped cumulative byte counts, so rates do not depend on evenly spaced readings. Rates are in
bits per second; timestamps are seconds on one clock.
"""

from __future__ import annotations

import math
import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

SLACK_S = 1e-3
"""Tolerance on a window's length, because readings are never spaced exactly evenly."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Series:
    """Cumulative byte counts of several sources, read at shared, strictly increasing timestamps."""

    at_s: tuple[float, ...]
    counts: Mapping[str, tuple[float, ...]]

    def __post_init__(self) -> None:
        """Reject unordered timestamps and columns of the wrong length."""
        if any(later <= earlier for earlier, later in pairwise(self.at_s)):
            raise ValueError("the timestamps of a series must increase")
        if any(len(counts) != len(self.at_s) for counts in self.counts.values()):
            raise ValueError("each source needs one count per timestamp")

    @property
    def names(self) -> tuple[str, ...]:
        """The source names, in their original order."""
        return tuple(self.counts)

    def between(self, start_s: float, end_s: float) -> Series:
        """Return the readings from `start_s` to `end_s`, inclusive."""
        low = bisect_left(self.at_s, start_s)
        high = bisect_right(self.at_s, end_s)
        return Series(
            at_s=self.at_s[low:high], counts={name: counts[low:high] for name, counts in self.counts.items()}
        )

    def summed(self, name: str, parts: Sequence[str]) -> Series:
        """Return a series with one source, `name`, that is the sum of `parts`."""
        columns = [self.counts[part] for part in parts]
        return Series(at_s=self.at_s, counts={name: tuple(map(sum, zip(*columns, strict=True)))})

    def count(self, name: str, at_s: float) -> float:
        """Return the byte count at `at_s`, interpolated linearly and clamped to the ends of the series."""
        counts = self.counts[name]
        position = bisect_right(self.at_s, at_s)
        if position == 0:
            return counts[0]
        if position == len(self.at_s):
            return counts[-1]
        earlier = self.at_s[position - 1]
        later = self.at_s[position]
        fraction = (at_s - earlier) / (later - earlier)
        return counts[position - 1] + fraction * (counts[position] - counts[position - 1])

    def rate_bps(self, name: str, start_s: float, end_s: float) -> float:
        """Return the mean rate between two timestamps."""
        return (self.count(name, end_s) - self.count(name, start_s)) * 8 / (end_s - start_s)

    def bins(
        self, name: str, start_s: float, end_s: float, *, width_s: float, step_s: float | None = None
    ) -> tuple[float, ...]:
        """Return the mean rate of each `width_s` bin that fits between two timestamps.

        Bins start every `step_s`; by default they are adjacent.
        """
        step_s = step_s or width_s
        bin_count = int((end_s - start_s - width_s + SLACK_S) / step_s) + 1
        starts = (start_s + index * step_s for index in range(bin_count))
        return tuple(self.rate_bps(name, low, low + width_s) for low in starts)

    def windows(self, name: str, *, width_s: float = 1.0) -> tuple[float, ...]:
        """Return the mean rate from each reading to the first reading at least `width_s` later."""
        counts = self.counts[name]
        rates = []
        for low, start_s in enumerate(self.at_s):
            high = bisect_left(self.at_s, start_s + width_s - SLACK_S)
            if high == len(self.at_s):
                break
            rates.append((counts[high] - counts[low]) * 8 / (self.at_s[high] - start_s))
        return tuple(rates)


@dataclass(frozen=True, slots=True, kw_only=True)
class Windows:
    """A source's overall mean rate and the rates of its slowest and fastest windows."""

    mean_bps: float
    worst_bps: float
    best_bps: float


def summarize(series: Series, name: str, *, width_s: float = 1.0) -> Windows:
    """Summarize one source. A series shorter than `width_s` counts as a single window."""
    mean = series.rate_bps(name, series.at_s[0], series.at_s[-1])
    rates = series.windows(name, width_s=width_s) or (mean,)
    return Windows(mean_bps=mean, worst_bps=min(rates), best_bps=max(rates))


def settled_after_s(
    series: Series,
    promises_bps: Mapping[str, float],
    *,
    start_s: float,
    end_s: float,
    tolerance: float = 0.1,
    width_s: float = 0.1,
    step_s: float | None = None,
) -> float | None:
    """Return the seconds from `start_s` until all sources stay near their expected rates, or None if they never do.

    Rates are checked in bins of `width_s`, one every `step_s`; a single later bin outside the tolerance counts. An
    expected rate of 0 is met by any rate below `tolerance` times the largest expected rate.
    """
    floor = tolerance * max(promises_bps.values(), default=0.0)
    last_bad = -1
    bin_count = 0
    for name, expected_bps in promises_bps.items():
        margin = tolerance * expected_bps or floor
        rates = series.bins(name, start_s, end_s, width_s=width_s, step_s=step_s)
        bin_count = len(rates)
        bad = [index for index, rate in enumerate(rates) if abs(rate - expected_bps) > margin]
        last_bad = max([last_bad, *bad[-1:]])
    return None if last_bad + 1 >= bin_count else (last_bad + 1) * (step_s or width_s)


def percentile(values: Sequence[float], percent: float) -> float:
    """Return the nearest-rank percentile, or NaN for no values."""
    if not values:
        return math.nan
    rank = math.ceil(len(values) * percent / 100)
    return sorted(values)[max(rank, 1) - 1]


def median(values: Sequence[float]) -> float:
    """Return the median, or NaN for no values."""
    return statistics.median(values) if values else math.nan
