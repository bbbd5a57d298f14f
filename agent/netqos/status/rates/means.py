"""Average the control loop's ticks into the one-second rates that people see.

A fast tick covers 20 to 50 ms, in which HTB's bursts read as 120% of the link and a pause of TCP as nothing. The loop's
thread only queues its decisions here; a reader sums them into buckets of half a second.
"""

from __future__ import annotations

import threading
from array import array
from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from netqos.engine.control.host_traffic import fit_bands
from netqos.engine.control.state import LoopPolicy
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Decision, Unit
from netqos.status.rates.full_ingress import FullIngress
from netqos.status.rates.host_rate import HostRate

BUCKET_S = 0.5
MIN_WINDOW_S = 0.8
"""A mean covers the fewest buckets that reach this length."""

MAX_BUCKETS = 4200
"""Per unit, at 152 bytes each: 35 minutes, a little more than the history of decisions can cover."""

MAX_UNITS = 16
MAX_QUEUED = 4096

# A bucket is its seconds, followed by each value of `Mean` multiplied by seconds.
_WIDTH = 18


@dataclass(frozen=True, slots=True, kw_only=True)
class Mean:
    """Time-weighted means over the `window_s` seconds of ticks up to the time `at_s`.

    `backlog`, `contention` and `unenforced` (no backend enforced the levels) are fractions of the window. `room_bps`
    is the capacity available to the levels, and `host_bps` the reserve for the host's unshaped ingress.
    `headroom_bps` is the part of the room that was not lent.
    """

    at_s: float
    window_s: float
    rates_bps: PerLevel[int]
    ceilings_bps: PerLevel[int]
    guarantees_bps: PerLevel[int]
    backlog: PerLevel[float]
    contention: float
    room_bps: int
    unenforced: float = 0.0
    host_bps: int = 0
    headroom_bps: int = 0

    @property
    def backlogged(self) -> PerLevel[bool]:
        """Whether each level had a backlog for most of the window."""
        return self.backlog.map(lambda share: share > 0.5)


def mean_of_tick(decision: Decision) -> Mean:
    """Return the mean of a single tick that no bucket covers. Guarantees and a fixed total are unknown, and 0."""
    values = _values(decision, (0, 0, 0), 0)
    return _mean(decision.at_s, [decision.elapsed_s, *(reading * decision.elapsed_s for reading in values)])


def combine(means: Sequence[Mean]) -> Mean:
    """Merge consecutive means into one."""
    sums = [0.0] * _WIDTH
    for mean in means:
        values = (
            1,
            *mean.rates_bps,
            *mean.ceilings_bps,
            *mean.guarantees_bps,
            *mean.backlog,
            mean.contention,
            mean.room_bps,
            mean.unenforced,
            mean.host_bps,
            mean.headroom_bps,
        )
        sums = [total + value * mean.window_s for total, value in zip(sums, values, strict=True)]
    return _mean(means[-1].at_s, sums)


def guarantees_bps(decision: Decision, bands: PerLevel[Band], total_bps: int) -> PerLevel[int]:
    """Return the guarantees that applied in a tick: host traffic and other uplinks reduce the configured ones."""
    if decision.guarantees_bps is not None:
        return decision.guarantees_bps
    if decision.room_bps is not None and decision.room_bps < total_bps:
        bands = fit_bands(bands, decision.room_bps)
    return PerLevel(bands.l0.guarantee_bps, bands.l1.guarantee_bps, bands.l2.guarantee_bps)


def _values(
    decision: Decision,
    guarantees: Iterable[int],
    total_bps: int,
    *,
    is_unenforced: bool = False,
    host_bps: int = 0,
) -> tuple[float, ...]:
    levels = (*decision.rates_bps, *decision.ceilings_bps, *guarantees, *decision.backlogged)
    return (
        *levels,
        decision.contention,
        decision.room_bps or total_bps,
        is_unenforced,
        host_bps,
        decision.headroom_bps,
    )


def _mean(at_s: float, sums: Sequence[float]) -> Mean:
    values = [weighted_sum / (sums[0] or 1.0) for weighted_sum in sums[1:]]
    return Mean(
        at_s=at_s,
        window_s=sums[0],
        rates_bps=PerLevel(*map(round, values[0:3])),
        ceilings_bps=PerLevel(*map(round, values[3:6])),
        guarantees_bps=PerLevel(*map(round, values[6:9])),
        backlog=PerLevel(*values[9:12]),
        contention=values[12],
        room_bps=round(values[13]),
        unenforced=values[14],
        host_bps=round(values[15]),
        headroom_bps=round(values[16]),
    )


class _Buckets:
    """The buckets of one unit, oldest first, in flat arrays that the garbage collector need not visit."""

    def __init__(self) -> None:
        self.ends_s = array("d")
        self._sums = array("d")

    def add(
        self, decision: Decision, policy: LoopPolicy, max_buckets: int, *, is_unenforced: bool, host_bps: int
    ) -> None:
        sums = self._sums
        seconds = decision.elapsed_s
        if not sums or sums[-_WIDTH] >= BUCKET_S or abs(decision.at_s - seconds - self.ends_s[-1]) > BUCKET_S:
            if len(self.ends_s) >= max_buckets:
                dropped = max_buckets // 32
                del self.ends_s[:dropped], sums[: dropped * _WIDTH]
            self.ends_s.append(0.0)
            sums.extend([0.0] * _WIDTH)
        self.ends_s[-1] = decision.at_s
        sums[-_WIDTH] += seconds
        guarantees = guarantees_bps(decision, policy.bands, policy.total_bps)
        values = _values(
            decision, guarantees, policy.total_bps, is_unenforced=is_unenforced, host_bps=host_bps
        )
        for place, value in enumerate(values, 1 - _WIDTH):
            if value:
                sums[place] += value * seconds

    def start_s(self, index: int) -> float:
        return self.ends_s[index] - self._sums[index * _WIDTH]

    def first_of_window(self, last: int) -> int:
        """Return the first bucket of the window that ends with bucket `last`. A gap in the ticks ends it early."""
        first = last
        while (
            first > 0
            and self.ends_s[last] - self.start_s(first) < MIN_WINDOW_S
            and abs(self.start_s(first) - self.ends_s[first - 1]) <= BUCKET_S
        ):
            first -= 1
        return first

    def mean(self, first: int, last: int) -> Mean:
        window = self._sums[first * _WIDTH : (last + 1) * _WIDTH]
        return _mean(self.ends_s[last], [sum(window[place::_WIDTH]) for place in range(_WIDTH)])


class RateLog:
    """Recent means of every shaping point. Any thread may call any method, and `add` never waits."""

    def __init__(self, max_buckets: int = MAX_BUCKETS) -> None:
        """Start empty."""
        self.host = HostRate()
        self._max_buckets = max_buckets
        self._queued: deque[tuple[Decision, LoopPolicy, int]] = deque(maxlen=MAX_QUEUED)
        self._units: dict[Unit, _Buckets] = {}
        self._sent_bytes: Counter[tuple[Direction, Level]] = Counter()
        self._full_ingress = FullIngress()
        self._unenforced: frozenset[Direction] = frozenset()
        self._lock = threading.RLock()

    def add(self, decision: Decision, policy: LoopPolicy, host_bps: int = 0) -> None:
        """Queue a decision with the policy and the reserve for host traffic under which it was made."""
        self._queued.append((decision, policy, host_bps))

    def collect(self) -> None:
        """Sum the queued decisions. Call it every few seconds, or the oldest are lost."""
        with self._lock:
            while self._queued:
                decision, policy, host_bps = self._queued.popleft()
                buckets = self._units.get(decision.unit) or self._new_unit(decision.unit)
                is_unenforced = decision.unit.direction in self._unenforced
                buckets.add(
                    decision, policy, self._max_buckets, is_unenforced=is_unenforced, host_bps=host_bps
                )
                if decision.unit.direction is Direction.RX:
                    self._full_ingress.add(decision, total_bps=policy.total_bps, host_bps=host_bps)
                for level, bps in zip(Level, decision.rates_bps, strict=True):
                    if bps:
                        self._sent_bytes[decision.unit.direction, level] += round(
                            bps * decision.elapsed_s / 8
                        )

    def set_unenforced(self, directions: Iterable[Direction]) -> None:
        """Sum the queued decisions, and mark all later ones of these directions as not enforced."""
        with self._lock:
            self.collect()
            self._unenforced = frozenset(directions)

    def add_bytes(self, direction: Direction, level: Level, count: int) -> None:
        """Count bytes that were measured without the control loop."""
        with self._lock:
            self._sent_bytes[direction, level] += count

    def sent_bytes(self, direction: Direction, level: Level) -> int:
        """Return the bytes that a level has sent on all shaping points of a direction."""
        with self._lock:
            self.collect()
            return self._sent_bytes[direction, level]

    def full_ingress_bytes(self) -> PerLevel[int]:
        """Return the bytes that each level has received while the link was full."""
        with self._lock:
            self.collect()
            return self._full_ingress.totals()

    def around(self, decision: Decision) -> Mean:
        """Return the mean of about a second that includes the decision; for the latest, of the last second."""
        with self._lock:
            self.collect()
            buckets = self._units.get(decision.unit)
            if buckets is None:
                return mean_of_tick(decision)
            last = min(bisect_left(buckets.ends_s, decision.at_s), len(buckets.ends_s) - 1)
            if not buckets.start_s(last) - BUCKET_S <= decision.at_s <= buckets.ends_s[last] + BUCKET_S:
                return mean_of_tick(decision)
            return buckets.mean(buckets.first_of_window(last), last)

    def series(self, after_s: float, direction: Direction | None = None) -> dict[Unit, list[Mean]]:
        """Return each unit's consecutive means that end after a monotonic time, oldest first."""
        with self._lock:
            self.collect()
            return {
                unit: list(_series(buckets, after_s))[::-1]
                for unit, buckets in self._units.items()
                if direction in {None, unit.direction}
            }

    def _new_unit(self, unit: Unit) -> _Buckets:
        if len(self._units) >= MAX_UNITS:
            del self._units[min(self._units, key=lambda known_unit: self._units[known_unit].ends_s[-1])]
        buckets = self._units[unit] = _Buckets()
        return buckets


def _series(buckets: _Buckets, after_s: float) -> Iterator[Mean]:
    last = len(buckets.ends_s) - 1
    while last >= 0 and buckets.ends_s[last] > after_s:
        first = buckets.first_of_window(last)
        yield buckets.mean(first, last)
        last = first - 1
