"""Measure each pod's highest rate over about a second, which the means between two scrapes hide."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Iterator, Mapping

from netqos.engine.throttling import Key
from netqos.host.clock import Clock
from netqos.model.levels import Direction
from netqos.runtime.monitors.throttling import Counters, ReadCounters

WINDOW_S = 120.0
"""How long a peak is kept, and so the longest scrape interval that misses none."""

SPAN_S = 1.0
JITTER = 0.15
"""Pauses vary by this fraction. A fixed rhythm could cut every burst of a periodic sender in half."""

PODS_PER_S = 110
"""Larger nodes are read less often, so that the cost stays that of this many pods."""

_MAX_READ_S = 0.25
"""A reading that took longer is discarded, because its time is too uncertain for a rate."""

_BUCKET_S = 10.0


def pauses_s(pod_count: int) -> tuple[float, float]:
    """Return the mean pauses before the next two readings. The second stays short, or it would flatten a peak."""
    return max(SPAN_S, 2 * pod_count / PODS_PER_S - SPAN_S), SPAN_S


class PeakMonitor:
    """Keeps the peaks of the last `WINDOW_S`, as the maxima of short buckets."""

    def __init__(self, clock: Clock) -> None:
        """Start without a reading."""
        self._clock = clock
        self._last: Counters = {}
        self._last_s = 0.0
        self._buckets: deque[tuple[float, dict[Key, int]]] = deque()

    async def run(self, counters: ReadCounters) -> None:
        """Read until cancelled."""
        while True:
            for pause_s in pauses_s(len(self._last)):
                await asyncio.sleep(pause_s * random.uniform(1 - JITTER, 1 + JITTER))  # noqa: S311 no secret
                await self.check(counters)

    async def check(self, counters: ReadCounters) -> None:
        """Take one reading."""
        started_s = self._clock.monotonic()
        reading, now_s = await counters(), self._clock.monotonic()
        if now_s - started_s > _MAX_READ_S:
            return
        peaks = self._current_bucket(now_s)
        for key, sent_bytes in _increases(self._last, reading):
            peaks[key] = max(peaks.get(key, 0), round(8 * sent_bytes / (now_s - self._last_s)))
        self._last, self._last_s = reading, now_s

    def peaks_bps(self) -> Mapping[Key, int]:
        """Return the peak of each pod and direction that had traffic."""
        peaks: dict[Key, int] = {}
        for _, bucket in self._buckets:
            for key, bps in bucket.items():
                peaks[key] = max(peaks.get(key, 0), bps)
        return peaks

    def _current_bucket(self, now_s: float) -> dict[Key, int]:
        if not self._buckets or now_s - self._buckets[-1][0] >= _BUCKET_S:
            self._buckets.append((now_s, {}))
        while now_s - self._buckets[0][0] > WINDOW_S + _BUCKET_S:
            self._buckets.popleft()
        return self._buckets[-1][1]


def _increases(before: Counters, after: Counters) -> Iterator[tuple[Key, int]]:
    """Yield the bytes between two readings, from the counters that are in both.

    After a change of the mode or the backend, a pod has other counters, whose earlier bytes would look like a burst.
    """
    for uid, leaves in after.items():
        old_leaves = before.get(uid, leaves)
        if old_leaves == leaves:
            continue
        tx_bytes = rx_bytes = 0
        for old, new in zip(old_leaves, leaves, strict=False):
            if (
                old.where != new.where
                or old.direction is not new.direction
                or new.sent_bytes < old.sent_bytes
            ):
                continue
            if new.direction is Direction.TX:
                tx_bytes += new.sent_bytes - old.sent_bytes
            else:
                rx_bytes += new.sent_bytes - old.sent_bytes
        yield (uid, Direction.TX), tx_bytes
        yield (uid, Direction.RX), rx_bytes
