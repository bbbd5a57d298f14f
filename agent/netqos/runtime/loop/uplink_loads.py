"""Measure how much each of several uplinks receives, for `netqos.engine.capacity.full_uplink`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping

from netqos.engine.capacity.full_uplink import UplinkLoad
from netqos.engine.capacity.signals import WINDOW_S
from netqos.linux.network.links import LinkTraffic
from netqos.linux.reader import READ_ERRORS
from netqos.model.desired import DesiredState

ReadTraffic = Callable[[Iterable[int]], Awaitable[Mapping[int, LinkTraffic]]]

_MAX_GAP_S = 4 * WINDOW_S
"""The counters are not read while the node is idle, and a mean over such a pause says nothing about the present."""


class UplinkMeter:
    """Keeps the uplinks' receive counters from one window to the next."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Start without a reading."""
        self._monotonic = monotonic
        self._read_s = 0.0
        self._received: Mapping[int, int] = {}

    async def loads(self, desired: DesiredState, read: ReadTraffic) -> list[UplinkLoad]:
        """Return the loads since the last call; none unless there are several uplinks and all could be measured."""
        capacities = {uplink: uplink.total_bps.rx for uplink in desired.uplinks if uplink.total_bps.rx}
        if len(desired.uplinks) < 2 or len(capacities) < len(desired.uplinks):
            return []
        try:
            traffic = await read(uplink.index for uplink in capacities)
        except READ_ERRORS:
            return []
        before = self._received
        elapsed_s = self._monotonic() - self._read_s
        self._received = {index: received[0] for index, (received, _sent) in traffic.items()}
        self._read_s += elapsed_s
        measured = before.keys() & self._received.keys()
        if not 0 < elapsed_s <= _MAX_GAP_S or any(uplink.index not in measured for uplink in capacities):
            return []
        return [
            UplinkLoad(
                name=uplink.name,
                capacity_bps=capacity_bps,
                rate_bps=round(max(0, self._received[uplink.index] - before[uplink.index]) * 8 / elapsed_s),
            )
            for uplink, capacity_bps in capacities.items()
        ]
