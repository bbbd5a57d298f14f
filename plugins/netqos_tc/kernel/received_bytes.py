"""Tell how much the uplinks received in a window of the control loop, whatever their drivers count. No I/O.

netqos has a count of its own: the edge table's or, without that table, the bytes that were offered to the IFB. The
uplinks' counters also have the traffic that this misses, but many drivers update them only every few seconds:

    own count        2.4   2.4   2.4   ...   2.4   (MB in each window of 0.1 s)
    a live counter   2.5   2.5   2.5   ...   2.5
    a slow counter   0     0     0     ...   25

So a NIC's increase applies only if `CounterRate.is_current`. Otherwise the own count applies, plus the rate by which
the counters exceed it between their moves. An unknown rate adds nothing.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

from netqos.model.counter_rate import MAX_PERIOD_S, Comparison, Count, CounterRate, Rate
from netqos_tc.htb.params import ETHERNET_BYTES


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

    def in_window(
        self, start_s: float, end_s: float, *, own_bytes: int, counted_bytes: int, nics: Mapping[int, Count]
    ) -> int:
        """Return the bytes of a window, in which the uplinks' counters rose by `counted_bytes`.

        `nics` has the counters at its end by ifindex, with a bond's members in place of the bond.
        """
        packets = sum(count.packets - self._nics.get(index, count).packets for index, count in nics.items())
        comparison = Comparison(own_bytes, counted_bytes)
        increases = self._follow(end_s, nics, comparison)
        if end_s <= start_s:
            return 0
        slow = {index for index, rate in self._rates.items() if not rate.is_current}
        live_bytes = sum(size for index, size in increases.items() if index not in slow)
        self._windows.append(_Window(start_s, end_s, own_bytes, live_bytes))
        while self._windows[0].end_s < end_s - 2 * MAX_PERIOD_S:
            self._windows.popleft()

        rates = [self._rates[index].between_moves() for index in slow]
        surplus_bps = self._lasting_surplus_bps(end_s, [rate for rate in rates if rate and rate.bps])
        is_catching_up = self._was_behind
        self._was_behind = comparison.is_behind
        if slow:
            return max(live_bytes, own_bytes + round(surplus_bps * (end_s - start_s) / 8))
        if is_catching_up:  # a stall between two reads can put a live counter behind once
            return own_bytes
        # The own count shows whether the driver omits the Ethernet headers.
        return max(counted_bytes, min(own_bytes, counted_bytes + ETHERNET_BYTES * packets))

    def _follow(self, at_s: float, nics: Mapping[int, Count], comparison: Comparison) -> dict[int, int]:
        """Add a reading of the NICs, and return each one's increase in bytes."""
        self._rates = {index: self._rates.get(index) or CounterRate() for index in nics}
        increases = {}
        for index, count in nics.items():
            self._rates[index].add(at_s, count, comparison)
            increases[index] = max(0, count.bytes - self._nics.get(index, count).bytes)
        self._nics = nics
        return increases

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
