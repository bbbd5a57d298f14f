"""Tell how much the uplinks received in a window of the control loop, whatever their drivers count. No I/O.

netqos has a count of its own: the edge table's or, without that table, the bytes that were offered to the IFB. The
uplinks' counters also have the traffic that this misses, but many drivers update them only every few seconds:

    own count        2.4   2.4   2.4   ...   2.4   (MB in each window of 0.1 s)
    a live counter   2.5   2.5   2.5   ...   2.5
    a slow counter   0     0     0     ...   25

So the counters apply only while they keep up with the own count. Otherwise the own count applies, plus the rate by
which the counters exceed it between their moves. An unknown rate adds nothing.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from typing import Final, NamedTuple

from netqos.model.counter_rate import MAX_PERIOD_S, Count, CounterRate, Rate
from netqos_tc.htb.params import ETHERNET_BYTES

_BEHIND_FRACTION: Final = 0.5
"""Below this fraction of the own count, missing headers do not explain a counter."""


class _Window(NamedTuple):
    start_s: float
    end_s: float
    own_bytes: int
    live_bytes: int


class _Surplus(NamedTuple):
    at_s: float
    bps: float


class ReceivedBytes:
    """Outlasts the samplers, which every change of the tree replaces. Only the loop's thread uses it."""

    def __init__(self) -> None:
        """Start without a reading."""
        self._rates: dict[int, CounterRate] = {}
        self._nics: Mapping[int, Count] = {}
        self._windows: deque[_Window] = deque()
        self._surpluses: deque[_Surplus] = deque()
        self._was_behind = False
        self._slow_until_s = -math.inf

    def in_window(
        self, start_s: float, end_s: float, *, own_bytes: int, counted_bytes: int, nics: Mapping[int, Count]
    ) -> int:
        """Return the bytes of a window, in which the uplinks' counters rose by `counted_bytes`.

        `nics` has the counters at its end by ifindex, with a bond's members in place of the bond.
        """
        packets = sum(count.packets - self._nics.get(index, count).packets for index, count in nics.items())
        live_bytes = self._follow(end_s, nics)
        if end_s <= start_s:
            return 0
        self._windows.append(_Window(start_s, end_s, own_bytes, live_bytes))
        while self._windows[0].end_s < end_s - 2 * MAX_PERIOD_S:
            self._windows.popleft()

        was_behind = self._was_behind
        self._was_behind = counted_bytes < _BEHIND_FRACTION * own_bytes
        rates = [rate.between_moves() for rate in self._rates.values() if rate.may_be_slow]
        slow_rates = [rate for rate in rates if rate and rate.bps]
        # A stall between two reads can put a live counter behind once. A live NIC can hide a slow one in the sum.
        if (was_behind and self._was_behind) or (live_bytes and slow_rates):
            self._slow_until_s = end_s + MAX_PERIOD_S
        is_live = all(rate.is_live for rate in self._rates.values())
        if end_s <= self._slow_until_s and not is_live:
            return own_bytes + round(self._lasting_surplus_bps(end_s, slow_rates) * (end_s - start_s) / 8)
        self._surpluses.clear()
        if was_behind:
            return own_bytes
        # The own count shows whether the driver omits the Ethernet headers.
        return max(counted_bytes, min(own_bytes, counted_bytes + ETHERNET_BYTES * packets))

    def _follow(self, at_s: float, nics: Mapping[int, Count]) -> int:
        """Add a reading of the NICs, and return the increase of the live ones."""
        self._rates = {index: self._rates.get(index) or CounterRate() for index in nics}
        live_bytes = 0
        for index, count in nics.items():
            self._rates[index].add(at_s, count)
            if self._rates[index].is_live:
                live_bytes += max(0, count.bytes - self._nics[index].bytes)
        self._nics = nics
        return live_bytes

    def _lasting_surplus_bps(self, now_s: float, rates: list[Rate]) -> float:
        """Return the lowest surplus of the last period, because a change in the pods' rate distorts a single one."""
        explained_bps = max(map(self._own_bps_during, rates), default=0)
        surplus_bps = max(0, sum(rate.bps for rate in rates) - explained_bps)
        self._surpluses.append(_Surplus(now_s, surplus_bps))
        period_s = max((rate.end_s - rate.start_s for rate in rates), default=0)
        while len(self._surpluses) > 1 and self._surpluses[1].at_s < now_s - period_s:
            self._surpluses.popleft()
        return min(surplus.bps for surplus in self._surpluses)

    def _own_bps_during(self, rate: Rate) -> float:
        """Return the mean rate of the own count, less that of the live NICs; infinity if it is unknown."""
        windows = [window for window in self._windows if rate.start_s < window.end_s <= rate.end_s]
        seconds = sum(window.end_s - window.start_s for window in windows)
        own_bytes = sum(window.own_bytes - window.live_bytes for window in windows)
        return 8 * own_bytes / seconds if seconds else math.inf
