"""Turn the readings of a device's counter into a rate, however rarely its driver updates it.

Many drivers copy their counters from the NIC on a timer. With a timer of 2 s, a steady 600 Mbit/s reads as 0 in one
second and as 1200 in the next. So the rate of such a *slow* counter is measured between the moments at which it moved:

    read at   1.95   2.00   ...   3.95   4.00   (seconds)
    counter   0      150    ...   150    300    (MB)

The moves are at most 2.05 s apart, which gives at least 585 Mbit/s. Further moves narrow the period down to 2 s.

A counter that moves several times in quick succession has no such timer. It is *live* from then on, whatever pauses
its traffic makes, and any two readings give its rate. Until then, a caller with a live count of the same traffic can
add a `Comparison` to a reading. Only this module decides whether a counter is slow.
"""

from __future__ import annotations

import math
from collections import deque
from itertools import pairwise
from statistics import median_low
from typing import Final, NamedTuple

POLL_S: Final = 0.05
"""How often to read a counter while it `may_be_slow`."""

MAX_PERIOD_S: Final = 12.0
"""A counter that stands still for longer has no traffic. The slowest known timer is 10 s."""

_QUICK_S: Final = 0.4
_QUICK_GAPS: Final = 3
"""A live counter shows this many gaps below `_QUICK_S` in twice as many. `ethtool -S` can cause one on a slow one."""

PROOF_READINGS: Final = _QUICK_GAPS + 1
"""This many further readings in quick succession prove a busy counter live."""

_BEHIND_FRACTION: Final = 0.5
"""Below this fraction of the own count, missing headers do not explain a counter."""

_MAX_IN_STEP_RATIO: Final = 1.25
"""A timer's jump is about ten times an interval's own count, or more."""

_MAX_INTERVAL_RATIO: Final = 3
"""After an interval that was this much longer, as in a stall, a timer can fire in the next one too."""

_MAX_UNCERTAINTY_S: Final = 0.3
_MIN_BUSY_BYTES: Final = 20_000
"""Smaller moves distort no rate that matters, and are not worth frequent readings."""

_OVERDUE_PERIODS: Final = 1.1
_KEPT_MOVES: Final = 16


class Count(NamedTuple):
    """One direction of a device's counters, or their increase."""

    bytes: int
    packets: int


class Rate(NamedTuple):
    """The mean rate of a time that lies between `start_s` and `end_s`."""

    start_s: float
    end_s: float
    bps: float
    packets_per_s: float


class Comparison(NamedTuple):
    """The bytes since the previous reading, by netqos's own count and by all devices that carry that traffic."""

    own_bytes: int
    counted_bytes: int

    @property
    def is_behind(self) -> bool:
        """Whether the devices missed most of the traffic."""
        return self.counted_bytes < _BEHIND_FRACTION * self.own_bytes


_NO_COMPARISON: Final = Comparison(0, 0)


class _Move(NamedTuple):
    """An increase at some moment between two readings."""

    earliest_s: float
    latest_s: float
    increase: Count


class CounterRate:
    """Follows one direction of one device. Follow a bond's members singly, because each has its own timer."""

    def __init__(self) -> None:
        """Start without a reading."""
        self.is_live = False
        self._count: Count | None = None
        self._read_s = 0.0
        self._busy_s = -math.inf
        self._first_miss_s = -math.inf
        self._last_miss_s = -math.inf
        self._comparison = _NO_COMPARISON
        self._was_behind = False
        self._moves: deque[_Move] = deque(maxlen=_KEPT_MOVES)

    def add(self, at_s: float, count: Count, comparison: Comparison = _NO_COMPARISON) -> None:
        """Add a reading, taken at a monotonic time."""
        last = self._count or count
        increase = Count(count.bytes - last.bytes, count.packets - last.packets)
        if increase.bytes < 0:  # the driver has reset the counter
            self._moves.clear()
        elif increase.bytes and not self.is_live:
            self._moves.append(_Move(self._read_s, at_s, increase))
            recent_gaps_s = self._longest_gaps_s()[-2 * _QUICK_GAPS :]
            self.is_live = sum(gap_s < _QUICK_S for gap_s in recent_gaps_s) >= _QUICK_GAPS
        if abs(increase.bytes) >= _MIN_BUSY_BYTES:
            self._busy_s = at_s
        if comparison.is_behind:
            self._note_miss(at_s, has_moved=bool(increase.bytes))
        self._was_behind = self._comparison.is_behind
        self._comparison = comparison
        self._count = count
        self._read_s = at_s

    @property
    def may_be_slow(self) -> bool:
        """Whether the difference of two readings could mislead: the counter has traffic and has not proved live."""
        return not self.is_live and self._read_s - self._busy_s <= MAX_PERIOD_S

    @property
    def seems_slow(self) -> bool:
        """Whether the counter has stood still during traffic, and has proved neither live nor idle."""
        if self.is_live or math.isinf(self._first_miss_s):
            return False
        return self.may_be_slow or self._read_s - self._first_miss_s <= MAX_PERIOD_S

    @property
    def awaits_proof(self) -> bool:
        """Whether the counter moved at the last reading, and has not proved live."""
        return not self.is_live and bool(self._moves) and self._moves[-1].latest_s == self._read_s

    @property
    def is_current(self) -> bool:
        """Whether the last increase is the traffic between the last two readings, if those are frequent."""
        if not self.may_be_slow:
            return self.is_live or not self._comparison.is_behind
        return self.awaits_proof and (self._moved_twice() or self._rose_with_own_count())

    def between_moves(self) -> Rate | None:
        """Return the rate between the last two moves, or a rate of 0 once the next is overdue.

        The result is None for a live counter, and unless frequent readings have timed both moves.
        """
        if self.is_live or len(self._moves) < 2:
            return None
        previous = self._moves[-2]
        last = self._moves[-1]
        gaps_s = self._longest_gaps_s()
        # Pauses in the traffic can lengthen the last gap, or most of the earlier ones.
        if self._read_s - last.latest_s > _OVERDUE_PERIODS * min(gaps_s[-1], median_low(gaps_s)):
            return Rate(last.latest_s, self._read_s, bps=0, packets_per_s=0)
        if any(move.latest_s - move.earliest_s > _MAX_UNCERTAINTY_S for move in (previous, last)):
            return None
        # A late timer or a pause in the traffic makes a gap longer than the period.
        seconds = max(self._longest_period_s(), last.earliest_s - previous.latest_s)
        return Rate(
            previous.earliest_s,
            last.latest_s,
            bps=8 * last.increase.bytes / seconds,
            packets_per_s=last.increase.packets / seconds,
        )

    def carried(self, counted: Count, seconds: float) -> Count | None:
        """Return the traffic of the last `seconds`, in which the counter rose by `counted`; None if it is unknown."""
        if not self.may_be_slow:
            return counted
        rate = self.between_moves()
        if rate is None:
            return None
        return Count(round(rate.bps * seconds / 8), round(rate.packets_per_s * seconds))

    def least_carried(self, seconds: float) -> Count:
        """Return the traffic of `seconds` at the lowest rate that explains the last move."""
        if not self._moves:
            return Count(0, 0)
        last = self._moves[-1]
        part = seconds / (MAX_PERIOD_S + last.latest_s - last.earliest_s)
        return Count(round(part * last.increase.bytes), round(part * last.increase.packets))

    def _note_miss(self, at_s: float, *, has_moved: bool) -> None:
        """A series of misses begins with a counter that stands still, and ends after a period without a miss."""
        if at_s - self._last_miss_s <= MAX_PERIOD_S:
            self._last_miss_s = at_s
        elif not has_moved:
            self._first_miss_s = self._last_miss_s = at_s

    def _moved_twice(self) -> bool:
        if len(self._moves) < 2:
            return False
        previous = self._moves[-2]
        last = self._moves[-1]
        longest_s = _MAX_INTERVAL_RATIO * (last.latest_s - last.earliest_s)
        return previous.latest_s == last.earliest_s and previous.latest_s - previous.earliest_s < longest_s

    def _rose_with_own_count(self) -> bool:
        own_bytes, counted_bytes = self._comparison
        # Another device's traffic could hide a jump.
        if self._was_behind or self._moves[-1].increase.bytes < counted_bytes:
            return False
        return own_bytes < counted_bytes <= _MAX_IN_STEP_RATIO * own_bytes

    def _longest_gaps_s(self) -> list[float]:
        return [later.latest_s - earlier.earliest_s for earlier, later in pairwise(self._moves)]

    def _longest_period_s(self) -> float:
        """Return the longest period that fits the moves, so that an uncertain time lowers the rate."""
        last, *earlier = reversed(self._moves)
        return min((last.latest_s - move.earliest_s) / gaps for gaps, move in enumerate(earlier, start=1))
