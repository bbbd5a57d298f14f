"""Find when traffic starts, stops and settles in a series. Times are in seconds."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import pairwise

from netqos.rig.analysis import Series

BIN_S = 0.1
STEP_S = 0.05
_BAND = 0.1
_STEADY = 0.9
_DATA_BYTES = 10_000
"""More bytes than a connection handshake, so exceeding it means that data is flowing."""


def longest_gap_s(series: Series) -> float:
    """Return the longest interval between readings, which reveals a stalled machine."""
    return max((later - earlier for earlier, later in pairwise(series.at_s)), default=0.0)


def arrived_s(series: Series, name: str, start_s: float, end_s: float) -> float:
    """Return the last reading's time before a source's data starts in the interval, or `start_s` without data."""
    base = _counted(series, name, start_s)
    for index, at_s in enumerate(series.at_s):
        if start_s < at_s <= end_s and series.counts[name][index] - base > _DATA_BYTES:
            return max(start_s, series.at_s[index - 1])
    return start_s


def departed_s(series: Series, name: str, start_s: float, end_s: float) -> float:
    """Return the last reading's time before a source's data ends in the interval, or `start_s` without data."""
    last = _counted(series, name, end_s)
    for index, at_s in enumerate(series.at_s):
        if at_s > start_s and last - series.counts[name][index] <= _DATA_BYTES:
            return max(start_s, series.at_s[index - 1])
    return end_s


def _counted(series: Series, name: str, at_s: float) -> float:
    """Return the last count read by `at_s`. Interpolating would include later data."""
    return series.counts[name][max(0, bisect_right(series.at_s, at_s) - 1)]


def held_after_s(
    series: Series, names: Sequence[str], *, least_bps: float, start_s: float, end_s: float
) -> float | None:
    """Return the seconds until the sources' sum stays at or above `least_bps`, or None if it never does."""
    total = series.summed("sum", names)
    rates = total.bins("sum", start_s, end_s, width_s=BIN_S, step_s=STEP_S)
    bad = [index for index, rate in enumerate(rates) if rate < least_bps]
    first_good = bad[-1] + 1 if bad else 0
    return None if first_good >= len(rates) else first_good * STEP_S


def steady_after_s(
    series: Series, rates_bps: Mapping[str, float], *, start_s: float, end_s: float, for_s: float
) -> float | None:
    """Return the seconds until all sources are within 10% of their rates in 90% of the bins for `for_s`.

    Returns None if that never happens. The other 10% allow for senders that the machine briefly fails to schedule.
    """
    bins = [series.bins(name, start_s, end_s, width_s=BIN_S, step_s=STEP_S) for name in rates_bps]
    good = [
        all(
            abs(measured_bps - rate) <= _BAND * rate
            for measured_bps, rate in zip(rates, rates_bps.values(), strict=True)
        )
        for rates in zip(*bins, strict=True)
    ]
    span_bins = max(1, round((for_s - BIN_S) / STEP_S) + 1)
    for index in range(len(good) - span_bins + 1):
        if good[index] and sum(good[index : index + span_bins]) >= _STEADY * span_bins:
            return index * STEP_S
    return None
