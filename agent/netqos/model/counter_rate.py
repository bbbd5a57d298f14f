"""Turn the readings of a device's counter into a rate, however rarely its driver updates it.

Many drivers copy their counters from the NIC on a timer. With a timer of 2 s, a steady 600 Mbit/s reads as 0 in one
second and as 1200 in the next. So the rate of such a *slow* counter is measured between the moments at which it moved.
On iavf, each `ethtool -S` causes a further move, a *refresh*:

    moved by   2.00   4.00   4.20      6.20   (seconds; read every 0.05 s)
    counter    150    300    315       465    (MB)
    cause      timer  timer  refresh   timer

At 4.00, the moves are at most 2.05 s apart, which gives at least 585 Mbit/s. The refresh is too close to give a rate,
so it is measured from 2.00 too: 165 MB in at most 2.25 s. It continues the rate of the jump before it, and so is no
sign of a live counter. The next move is still awaited for a whole period, and only then does the rate fall to 0.

Only this module decides which `State` a counter has. `netqos.model.counter_gaps` has the arithmetic.

    from            to        when the counter
    IDLE            UNKNOWN   makes a large move; to SLOW if it has had a miss before
    UNKNOWN, SLOW   IDLE      has made no large move for `MAX_PERIOD_S`
    any             LIVE      moves in quick succession, and refreshes do not explain that
    any             SLOW      shows a load only in jumps and refreshes, for eight gaps
    IDLE, UNKNOWN   SLOW      has a miss; from IDLE only at the first of a series
    LIVE            UNKNOWN   has a large miss right after it kept up with the traffic

In a *miss*, the counter stands still although a `Comparison` shows traffic. A *load* has at least `MIN_LOAD_BPS`
in every gap, and no gap above `SHORT_S`. So rare or small bursts neither end LIVE nor cause frequent readings.
"""

from __future__ import annotations

import enum
import math
from collections import deque
from typing import Final, NamedTuple

from netqos.model import counter_gaps
from netqos.model.counter_gaps import MIN_BUSY_BYTES, MIN_LOAD_BPS, QUICK_S, SHORT_S, Gap, Moment, Period

POLL_S: Final = 0.05
"""How often to read a counter while it `needs_polling`."""

MAX_PERIOD_S: Final = counter_gaps.MAX_PERIOD_S
"""A counter that stands still for longer has no traffic. The slowest known timer is 10 s."""

PROOF_READINGS: Final = counter_gaps.PROOF_GAPS + 1
"""This many further readings in quick succession prove a busy counter live."""

_PROOF_LASTS_S: Final = 60.0
"""Rare readings never see a slow counter stand still, so a live one has to repeat its proof this often."""

_MIN_BUSY_BYTES_AFTER_PROOF: Final = MIN_LOAD_BPS * SHORT_S / 8
"""A counter that has lost LIVE to regular bursts must become IDLE when only small ones remain."""

_BEHIND_FRACTION: Final = 0.5
"""Below this fraction of the own count, missing headers do not explain a counter."""

_KEPT_GAPS: Final = 16


class State(enum.Enum):
    """What the readings have shown about a counter."""

    IDLE = enum.auto()
    """It has too little traffic to tell, or for a timer to matter."""
    UNKNOWN = enum.auto()
    """It has traffic, and is treated as slow until it proves live."""
    SLOW = enum.auto()
    """It has traffic, and has shown signs of a timer."""
    LIVE = enum.auto()
    """Any two readings give its rate."""

    @property
    def may_lag(self) -> bool:
        """Whether the difference of two readings could mislead."""
        return self in {State.UNKNOWN, State.SLOW}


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


class CounterRate:
    """Follows one direction of one device. Follow a bond's members singly, because each has its own timer.

    `increase` is the counter's rise at the last reading.
    """

    def __init__(self) -> None:
        """Start without a reading."""
        self.state = State.IDLE
        self.increase = Count(0, 0)
        self._count: Count | None = None
        self._gaps: deque[Gap] = deque(maxlen=_KEPT_GAPS)
        self._period: Period | None = None
        self._overdue_s = math.inf
        self._read_s = 0.0
        self._busy_s = -math.inf
        self._loaded_s = -math.inf
        self._min_busy_bytes: float = MIN_BUSY_BYTES
        self._missed_s = -math.inf
        self._proved_s = -math.inf
        self._kept_up = False

    def add(
        self, at_s: float, count: Count, comparison: Comparison = _NO_COMPARISON, *, opposite_bytes: int = 0
    ) -> None:
        """Add a reading, taken at a monotonic time.

        `opposite_bytes` is the increase in the other direction. A timer updates both, so that is a move too.
        """
        last = self._count or count
        self.increase = Count(count.bytes - last.bytes, count.packets - last.packets)
        moved_bytes = abs(self.increase.bytes)
        if moved_bytes >= self._min_busy_bytes:
            self._busy_s = at_s
        if self.increase.bytes < 0:  # the driver has reset the counter
            self.increase = Count(0, 0)
            self._gaps.clear()
        elif self.increase.bytes or opposite_bytes:
            self._note_move(Moment(self._read_s, at_s), opposite_bytes)
        elif self._gaps and at_s - self._gaps[-1].end.latest_s >= QUICK_S:
            self._proved_s = -math.inf  # only frequent readings can tell whether this is a pause
        if comparison.is_behind:
            self._note_lag(at_s, comparison)
        self._note_traffic(at_s)
        self._kept_up = moved_bytes >= MIN_BUSY_BYTES and not comparison.is_behind
        self._count = count
        self._read_s = at_s

    @property
    def needs_polling(self) -> bool:
        """Whether to read the counter every `POLL_S`: it has traffic, and no recent proof of being live."""
        if self.state is not State.LIVE:
            return self._read_s - self._busy_s <= MAX_PERIOD_S
        return self._read_s - self._loaded_s <= SHORT_S and self._read_s - self._proved_s > _PROOF_LASTS_S

    def between_moves(self) -> Rate | None:
        """Return the rate of the last period, or a rate of 0 once the next move is overdue.

        The result is None for a live counter, and unless frequent readings have timed the period.
        """
        if self.state is State.LIVE or len(self._gaps) < 2:
            return None
        if self._read_s > self._overdue_s:
            return Rate(self._gaps[-1].end.latest_s, self._read_s, bps=0, packets_per_s=0)
        period = self._period
        if period is None:
            return None
        return Rate(
            period.gap.start.earliest_s,
            period.gap.end.latest_s,
            bps=8 * period.gap.bytes / period.seconds,
            packets_per_s=period.gap.packets / period.seconds,
        )

    def carried(self, counted: Count, seconds: float) -> Count | None:
        """Return the traffic of the last `seconds`, in which the counter rose by `counted`; None if it is unknown."""
        if not self.state.may_lag:
            return counted
        rate = self.between_moves()
        if rate is None:
            return None
        return Count(round(rate.bps * seconds / 8), round(rate.packets_per_s * seconds))

    def least_carried(self, seconds: float) -> Count:
        """Return the traffic of `seconds` at the lowest rate that explains the last move."""
        if not self._gaps:
            return Count(0, 0)
        last = self._gaps[-1]
        part = seconds / (MAX_PERIOD_S + last.end.latest_s - last.end.earliest_s)
        return Count(round(part * last.bytes), round(part * last.packets))

    def _note_move(self, move: Moment, opposite_bytes: int) -> None:
        previous = self._gaps[-1].end if self._gaps else Moment(-math.inf, move.earliest_s)
        size, packets = self.increase
        self._gaps.append(Gap(previous, move, size, packets, link_bytes=size + opposite_bytes))
        gaps = list(self._gaps)
        if counter_gaps.show_load(gaps):
            self._loaded_s = move.latest_s
        if counter_gaps.prove_live(gaps):
            self.state = State.LIVE
            self._proved_s = move.latest_s
            self._min_busy_bytes = _MIN_BUSY_BYTES_AFTER_PROOF
            self._missed_s = -math.inf
        elif counter_gaps.show_timer(gaps):
            self.state = State.SLOW
        if self.state is not State.LIVE:
            self._period = counter_gaps.last_period(gaps)
            self._overdue_s = counter_gaps.overdue_s(gaps)

    def _note_lag(self, at_s: float, comparison: Comparison) -> None:
        """Note that the devices are behind. Traffic that bypasses a silent uplink causes an endless series of that."""
        is_miss = not self.increase.bytes
        if is_miss:  # bursts do not explain this
            self._min_busy_bytes = MIN_BUSY_BYTES
        if self.state is State.LIVE:
            if is_miss and self._kept_up and comparison.own_bytes >= MIN_BUSY_BYTES:
                self.state = State.UNKNOWN
                self._busy_s = at_s
                self._gaps.clear()
        elif at_s - self._missed_s <= MAX_PERIOD_S:
            self._missed_s = at_s
        elif is_miss:
            self.state = State.SLOW
            self._missed_s = at_s
            self._busy_s = at_s  # the counter gets one period to show this traffic

    def _note_traffic(self, at_s: float) -> None:
        if self.state.may_lag and at_s - self._busy_s > MAX_PERIOD_S:
            self.state = State.IDLE
        elif self.state is State.IDLE and self._busy_s == at_s:
            self.state = State.UNKNOWN if math.isinf(self._missed_s) else State.SLOW
