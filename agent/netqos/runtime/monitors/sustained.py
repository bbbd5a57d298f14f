"""Read the uplinks' counters for `netqos.engine.sustained`, in both modes."""

from __future__ import annotations

from collections.abc import Mapping

from netqos.engine import sustained
from netqos.engine.sustained import Interval, Reached, Sustained
from netqos.linux.network.links import LinkTraffic
from netqos.model.desired import DesiredUplink
from netqos.model.levels import Direction, PerDirection
from netqos.model.traffic import counter_increase, wire_bytes
from netqos.runtime.monitors.base import Monitor, Sources

INTERVAL_S = 1.0


class SustainedMonitor(Monitor):
    """Keeps `links` up to date, for all uplinks together. It starts afresh when the mode or the uplinks change.

    `reached` has the rates of the last day, and outlasts those changes.
    """

    def __init__(self, reached: Mapping[Direction, tuple[Reached, ...]]) -> None:
        """Start from the persisted rates."""
        super().__init__()
        self.reached = reached

    def was_faster(self, direction: Direction) -> bool:
        """Return whether the uplinks were clearly faster within the last day than they are now."""
        return sustained.was_faster(self.reached.get(direction, ()), self.links[direction])

    def reset(self) -> None:
        """Forget the readings."""
        self.links = PerDirection(tx=Sustained(), rx=Sustained())
        self._setup: object = None
        self._last: Mapping[int, LinkTraffic] = {}
        self._last_s = 0.0

    async def check(self, sources: Sources) -> float:
        """Add the interval since the last reading."""
        composition = sources.reconciler.composition
        uplinks = composition.desired.uplinks if composition is not None else ()
        traffic = await sources.counters.links(uplink.index for uplink in uplinks if uplink.index > 0)
        now_s = sources.clock.monotonic()
        setup = (sources.reconciler.mode.is_observing, set(traffic))
        if setup != self._setup:
            self.reset()
        elif present := [uplink for uplink in uplinks if uplink.index in traffic]:

            def stepped(state: Sustained, *, is_sent: bool) -> Sustained:
                bits = sum(self._bits(uplink, traffic, is_sent=is_sent) for uplink in present)
                return sustained.step(state, Interval(now_s - self._last_s, bits))

            self.links = PerDirection(
                tx=stepped(self.links.tx, is_sent=True), rx=stepped(self.links.rx, is_sent=False)
            )
            self._note_reached(sources.clock.wall())
        self._setup = setup
        self._last = traffic
        self._last_s = now_s
        return INTERVAL_S

    def _note_reached(self, wall_s: float) -> None:
        self.reached = {
            direction: rates
            for direction in Direction
            if (
                rates := sustained.note_reached(
                    self.reached.get(direction, ()), self.links[direction], wall_s
                )
            )
        }

    def _bits(self, uplink: DesiredUplink, traffic: Mapping[int, LinkTraffic], *, is_sent: bool) -> int:
        before = self._last[uplink.index][is_sent]
        now = traffic[uplink.index][is_sent]
        counted_bytes, packets = map(counter_increase, before, now)
        return 8 * wire_bytes(counted_bytes, packets, mtu=uplink.mtu)
