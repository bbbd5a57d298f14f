"""Keep each pod's highest rate over about a second, which the means between two scrapes hide."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Mapping
from typing import Final

from netqos.engine.usage.record import Interval, Key
from netqos.model.levels import Direction

WINDOW_S: Final = 120.0
"""How long a peak is kept, and so the longest scrape interval that misses none."""

_MIN_SPAN_S: Final = 0.7
_BUCKET_S: Final = 10.0


class Peaks:
    """The peaks of the last `WINDOW_S`, as the maxima of short buckets."""

    def __init__(self) -> None:
        """Start without a peak."""
        self._buckets: deque[tuple[float, dict[Key, int]]] = deque()
        self._bits: dict[Key, float] = defaultdict(float)
        self._span_s = 0.0

    def bps(self) -> Mapping[Key, int]:
        """Return the peak of each pod and direction that had traffic."""
        peaks: dict[Key, int] = {}
        for _, bucket in self._buckets:
            for key, bps in bucket.items():
                peaks[key] = max(peaks.get(key, 0), bps)
        return peaks

    def add(self, interval: Interval, *, has_exact_end: bool) -> None:
        """Add an interval. One that is short, or whose end is uncertain, is joined with the next."""
        peaks = self._current_bucket(interval.end_s)
        seconds = interval.seconds
        self._span_s += seconds
        for direction in Direction:
            for uid, use in interval.uses[direction].items():
                if use.rate_bps:
                    self._bits[uid, direction] += use.rate_bps * seconds
        if has_exact_end and self._span_s >= _MIN_SPAN_S:
            for key, bits in self._bits.items():
                peaks[key] = max(peaks.get(key, 0), round(bits / self._span_s))
            self._bits = defaultdict(float)
            self._span_s = 0.0

    def _current_bucket(self, now_s: float) -> dict[Key, int]:
        if not self._buckets or now_s - self._buckets[-1][0] >= _BUCKET_S:
            self._buckets.append((now_s, {}))
        while now_s - self._buckets[0][0] > WINDOW_S + _BUCKET_S:
            self._buckets.popleft()
        return self._buckets[-1][1]
