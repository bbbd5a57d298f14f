"""Tell how much the uplinks received in a window of the control loop, whatever their drivers count. No I/O.

netqos has a count of its own: the edge table's or, without that table, the bytes that were offered to the IFB. The
uplinks' counters also have the traffic that this misses, but many drivers update them only every few seconds:

    own count        2.4   2.4   2.4   ...   2.4   (MB in each window of 0.1 s)
    a live counter   2.5   2.5   2.5   ...   2.5
    a slow counter   0     0     0     ...   25

So a NIC's increase applies only if it is that window's traffic. Otherwise the own count applies, plus the rate by which
the counters exceed it between their moves. An unknown rate adds nothing.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from typing import Final, NamedTuple

from netqos.model.counter_rate import MAX_PERIOD_S, Comparison, Count, CounterRate, Rate, State
from netqos_tc.htb.params import ETHERNET_BYTES

_CURRENT_AFTER_MOVES: Final = {State.UNKNOWN: 2, State.SLOW: 5}
"""A counter that has moved in this many windows in a row is current. A timer and three refreshes can fill four."""

_MAX_WINDOW_RATIO: Final = 3
"""After a window that was this much longer, as in a stall, a timer can fire in the next one too."""

_MAX_IN_STEP_RATIO: Final = 1.25
"""A timer's jump is about ten times a window's own count, or more."""


class _Window(NamedTuple):
    start_s: float
    end_s: float
    own_bytes: int
    live_bytes: int


class _Surplus(NamedTuple):
    at_s: float
    bps: float


class _Nic:
    """Tells whether a NIC's last increase is the traffic of the last window.

    The windows of a calm loop are too long to prove a counter live, so its state alone does not settle that.
    """

    def __init__(self) -> None:
        self.rate = CounterRate()
        self._read_s = 0.0
        self._window_s = 0.0
        self._moves_in_a_row = 0

    def add(self, at_s: float, count: Count, comparison: Comparison) -> None:
        self.rate.add(at_s, count, comparison)
        window_s = at_s - self._read_s
        if self._window_s >= _MAX_WINDOW_RATIO * window_s:
            self._moves_in_a_row = 0
        self._moves_in_a_row = self._moves_in_a_row + 1 if self.rate.increase.bytes else 0
        self._window_s = window_s
        self._read_s = at_s

    def is_current(self, comparison: Comparison, *, was_behind: bool) -> bool:
        state = self.rate.state
        if not state.may_lag:
            return state is State.LIVE or not comparison.is_behind
        if self._moves_in_a_row >= _CURRENT_AFTER_MOVES[state]:
            return True
        own_bytes, counted_bytes = comparison
        # Another device's traffic could hide a jump.
        if was_behind or self.rate.increase.bytes < counted_bytes:
            return False
        return own_bytes < counted_bytes <= _MAX_IN_STEP_RATIO * own_bytes


class ReceivedBytes:
    """Outlasts the samplers, which every change of the tree replaces. Only the loop's thread uses it."""

    def __init__(self) -> None:
        """Start without a reading."""
        self._nics: dict[int, _Nic] = {}
        self._windows: deque[_Window] = deque()
        self._surpluses: deque[_Surplus] = deque()
        self._was_behind = False

    def in_window(
        self, start_s: float, end_s: float, *, own_bytes: int, counted_bytes: int, nics: Mapping[int, Count]
    ) -> int:
        """Return the bytes of a window, in which the uplinks' counters rose by `counted_bytes`.

        `nics` has the counters at its end by ifindex, with a bond's members in place of the bond.
        """
        comparison = Comparison(own_bytes, counted_bytes)
        self._nics = {index: self._nics.get(index) or _Nic() for index in nics}
        for index, count in nics.items():
            self._nics[index].add(end_s, count, comparison)
        if end_s <= start_s:
            return 0
        followed = self._nics.values()
        slow = [nic for nic in followed if not nic.is_current(comparison, was_behind=self._was_behind)]
        live_bytes = sum(nic.rate.increase.bytes for nic in followed if nic not in slow)
        self._windows.append(_Window(start_s, end_s, own_bytes, live_bytes))
        while self._windows[0].end_s < end_s - 2 * MAX_PERIOD_S:
            self._windows.popleft()

        rates = [nic.rate.between_moves() for nic in slow]
        surplus_bps = self._lasting_surplus_bps(end_s, [rate for rate in rates if rate and rate.bps])
        is_catching_up = self._was_behind
        self._was_behind = comparison.is_behind
        if slow:
            return max(live_bytes, own_bytes + round(surplus_bps * (end_s - start_s) / 8))
        if is_catching_up:  # a stall between two reads can put a live counter behind once
            return own_bytes
        packets = sum(nic.rate.increase.packets for nic in followed)
        # The own count shows whether the driver omits the Ethernet headers.
        return max(counted_bytes, min(own_bytes, counted_bytes + ETHERNET_BYTES * packets))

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
