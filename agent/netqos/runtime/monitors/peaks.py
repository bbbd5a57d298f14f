"""Measure each pod's highest rate over about a second, which the means between two scrapes hide."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Mapping

from netqos.runtime.monitors.base import Monitor, Sources
from netqos.status.reading import Key, Reading

WINDOW_S = 120.0
"""How long a peak is kept, and so the longest scrape interval that misses none."""

SPAN_S = 1.0
JITTER = 0.15
"""Pauses vary by this fraction. A fixed rhythm could cut every burst of a periodic sender in half."""

PODS_PER_S = 110
"""Larger nodes are read less often, so that the cost stays that of this many pods."""

_MAX_READ_S = 0.25
"""A reading that took longer is discarded, because its time is too uncertain for a rate."""

_MAX_AGE_S = 0.1
_BUCKET_S = 10.0


def pauses_s(pod_count: int) -> tuple[float, float]:
    """Return the mean pauses before the next two readings. The second stays short, or it would flatten a peak."""
    return max(SPAN_S, 2 * pod_count / PODS_PER_S - SPAN_S), SPAN_S


class PeakMonitor(Monitor):
    """Keeps the peaks of the last `WINDOW_S`, as the maxima of short buckets."""

    def reset(self) -> None:
        """Forget the peaks."""
        self._last: Reading | None = None
        self._checks = 0
        self._buckets: deque[tuple[float, dict[Key, int]]] = deque()

    async def check(self, sources: Sources) -> float:
        """Take one reading."""
        reading = await sources.counters.get(_MAX_AGE_S)
        if reading is not None and reading.took_s <= _MAX_READ_S:
            self.add(reading)
        self._checks += 1
        pause_s = pauses_s(len(self._last.leaves) if self._last else 0)[self._checks % 2]
        return pause_s * random.uniform(1 - JITTER, 1 + JITTER)  # noqa: S311 no secret

    def peaks_bps(self) -> Mapping[Key, int]:
        """Return the peak of each pod and direction that had traffic."""
        peaks: dict[Key, int] = {}
        for _, bucket in self._buckets:
            for key, bps in bucket.items():
                peaks[key] = max(peaks.get(key, 0), bps)
        return peaks

    def add(self, reading: Reading) -> None:
        """Add the interval since the last reading."""
        last, self._last = self._last, reading
        peaks = self._current_bucket(reading.at_s)
        if last is None or last.leaves == reading.leaves:
            return
        for key, moved in reading.since(last).items():
            if moved.sent_bytes:
                peaks[key] = max(peaks.get(key, 0), round(8 * moved.sent_bytes / (reading.at_s - last.at_s)))

    def _current_bucket(self, now_s: float) -> dict[Key, int]:
        if not self._buckets or now_s - self._buckets[-1][0] >= _BUCKET_S:
            self._buckets.append((now_s, {}))
        while now_s - self._buckets[0][0] > WINDOW_S + _BUCKET_S:
            self._buckets.popleft()
        return self._buckets[-1][1]
