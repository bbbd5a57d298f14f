"""Read the devices' counters for `netqos.engine.observation` while the agent observes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping

from netqos.backend import LeafCounters
from netqos.engine import observation
from netqos.engine.observation import Moved, Observation
from netqos.host.network.pod_traffic import DeviceReading, PodTraffic
from netqos.linux.links import LinkTraffic
from netqos.linux.reader import READ_ERRORS
from netqos.model.desired import DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.traffic import counter_increase
from netqos.status.means import RateLog

INTERVAL_S = 1.0
PODS_PER_S = 250
"""A larger node is read less often, which bounds the cost."""

_UNUSED: LinkTraffic = ((0, 0), (0, 0))
_RECEIVED, _SENT = 0, 1
_BYTES, _PACKETS = 0, 1


class Observer:
    """Keeps `state` up to date. It starts afresh each time that the agent begins to observe."""

    def __init__(
        self, traffic: PodTraffic, rates: RateLog, get_desired: Callable[[], DesiredState | None]
    ) -> None:
        """`get_desired` returns the state that would be enforced, or None unless the agent observes."""
        self.state = Observation()
        self._traffic = traffic
        self._rates = rates
        self._get_desired = get_desired
        self._last: DeviceReading | None = None
        self._baseline: Mapping[int, LinkTraffic] | None = None

    async def run(self) -> None:
        """Read until cancelled."""
        while True:
            await self.check()
            await asyncio.sleep(max(INTERVAL_S, len(self.state.measured) / PODS_PER_S))

    async def check(self) -> None:
        """Add the interval since the last check."""
        desired = self._get_desired()
        if desired is None:
            self.state, self._last, self._baseline = Observation(), None, None
            return
        with contextlib.suppress(*READ_ERRORS):  # the next interval is then longer
            before, self._last = self._last, await self._read(desired)
            if before is not None:
                self._add(desired, before, self._last)

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Read each pod's counters. They start with the observation, or earlier traffic would look like a burst."""
        desired = self._get_desired()
        if desired is not None:
            with contextlib.suppress(*READ_ERRORS):
                now = await self._read(desired)
                return {uid: _leaves(own, self._baseline or {}, now) for uid, own in now.devices.items()}
        return {}

    async def _read(self, desired: DesiredState) -> DeviceReading:
        reading = await self._traffic.read(desired)
        if self._baseline is None:
            self._baseline = reading.traffic
        return reading

    def _add(self, desired: DesiredState, before: DeviceReading, now: DeviceReading) -> None:
        # The host's end of a pod's link receives what the pod sends.
        moved = PerDirection(
            tx=_moved(before, now, at_uplink=_SENT, at_pod=_RECEIVED),
            rx=_moved(before, now, at_uplink=_RECEIVED, at_pod=_SENT),
        )
        earlier, self.state = self.state, observation.step(self.state, desired, moved, now.at_s - before.at_s)
        for direction in Direction:
            old, new = earlier.links[direction].sent_bytes, self.state.links[direction].sent_bytes
            for level in Level:
                self._rates.add_bytes(direction, level, new[level] - old[level])


def _moved(before: DeviceReading, now: DeviceReading, *, at_uplink: int, at_pod: int) -> Moved:
    return Moved(
        uplinks={index: _increase((index,), before.traffic, now, at_uplink) for index in now.uplinks},
        pods={uid: _increase(own, before.traffic, now, at_pod) for uid, own in now.devices.items()},
    )


def _increase(
    devices: Iterable[int],
    before: Mapping[int, LinkTraffic],
    now: DeviceReading,
    side: int,
    *,
    unit: int = _BYTES,
) -> int:
    total = 0
    for index in devices:
        total += counter_increase(before.get(index, _UNUSED)[side][unit], now.traffic[index][side][unit])
    return total


def _leaves(
    devices: tuple[int, ...], baseline: Mapping[int, LinkTraffic], now: DeviceReading
) -> tuple[LeafCounters, ...]:
    where = "device " + ", ".join(now.links[index].name for index in devices)
    return tuple(
        LeafCounters(
            direction=direction,
            sent_bytes=_increase(devices, baseline, now, side),
            sent_packets=_increase(devices, baseline, now, side, unit=_PACKETS),
            drops=0,
            backlog_bytes=0,
            where=where,
        )
        for direction, side in ((Direction.TX, _RECEIVED), (Direction.RX, _SENT))
    )
