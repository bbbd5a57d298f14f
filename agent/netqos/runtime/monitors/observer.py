"""Read the devices' counters for `netqos.engine.observation` while the agent observes."""

from __future__ import annotations

from netqos.engine import observation
from netqos.engine.observation import Moved, Observation
from netqos.host.network.pod_traffic import DeviceReading
from netqos.model.composed import Composition
from netqos.model.levels import Direction, Level, PerDirection
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.status.means import RateLog

INTERVAL_S = 1.0
PODS_PER_S = 250
"""A larger node is read less often, which bounds the cost."""


class Observer(Monitor):
    """Keeps `state` up to date. It starts afresh each time that the agent begins to observe."""

    def __init__(self, rates: RateLog) -> None:
        """The levels' bytes are added to `rates`."""
        super().__init__()
        self._rates = rates

    def reset(self) -> None:
        """Forget the observation."""
        self.state = Observation()
        self._last: DeviceReading | None = None

    async def check(self, sources: Sources) -> float:
        """Add the interval since the last reading."""
        composition = sources.reconciler.composition
        if composition is None or not sources.reconciler.mode.is_observing:
            self.reset()
        elif reading := await sources.counters.devices():
            if self._last is not None:
                self._add(composition, self._last, reading)
            self._last = reading
        return max(INTERVAL_S, len(self.state.measured) / PODS_PER_S)

    def _add(self, composition: Composition, before: DeviceReading, now: DeviceReading) -> None:
        moved = PerDirection(tx=_moved(before, now, is_egress=True), rx=_moved(before, now, is_egress=False))
        earlier, self.state = (
            self.state,
            observation.step(
                self.state,
                composition.desired,
                moved,
                now.at_s - before.at_s,
                baseline_bps=composition.baseline_bps,
            ),
        )
        for direction in Direction:
            old, new = earlier.links[direction].sent_bytes, self.state.links[direction].sent_bytes
            for level in Level:
                self._rates.add_bytes(direction, level, new[level] - old[level])


def _moved(before: DeviceReading, now: DeviceReading, *, is_egress: bool) -> Moved:
    # The host's end of a pod's link receives what the pod sends.
    pods = {uid: now.since(before.traffic, own, is_sent=not is_egress)[0] for uid, own in now.devices.items()}
    return Moved(
        uplinks={index: now.since(before.traffic, (index,), is_sent=is_egress)[0] for index in now.uplinks},
        pods=pods if is_egress or not now.hides_ingress else None,
    )
