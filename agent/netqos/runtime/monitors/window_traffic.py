"""Measure the node's ingress for `WindowMonitor`: who is active, who is heavy, and at which rates."""

from __future__ import annotations

import math

from netqos.engine.control.step import rates_between
from netqos.engine.usage.bystanders import BULK_TAIL_S, MIN_ACTIVE_S
from netqos.engine.usage.heavy import HEAVY_SHARE, is_host_heavy
from netqos.engine.usage.record import Use
from netqos.engine.windows.level_rates import Ingress
from netqos.model.desired import DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID, THIN_BYTES_PER_S
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Unit, UnitSample
from netqos.model.windows import REST_OF_HOST_UID
from netqos.runtime.monitors.base import Sources
from netqos.runtime.monitors.headroom import URGENT_READING_S, HeadroomMonitor
from netqos.runtime.monitors.usage import UsageMonitor


class WindowTraffic:
    """Combines the pods' counters, the control loop's samples, and the programs' count for the rest of the host."""

    def __init__(self, usage: UsageMonitor, headroom: HeadroomMonitor) -> None:
        """`usage` has the rates and the heavy receivers, and `headroom` the receivers that are active."""
        self.awaits_reading = False
        """Whether the next reading may name or confirm a heavy receiver in L1 or L0."""
        self._usage = usage
        self._headroom = headroom
        self._samples: dict[Unit, UnitSample] = {}
        self._host_active_s: dict[PodUid, float] = {}
        self._host_heavy_s = -math.inf

    async def confirm_heavy_pods(self, sources: Sources, total_bps: int) -> None:
        """Read the pods' counters early if a decision waits for them."""
        heavy = self._usage.heavy
        uses = self._usage.history.latest.uses.rx
        above_l2 = {uid for uid in heavy.within(0) if uid in uses and uses[uid].level is not Level.L2}
        l0_bytes, l1_bytes, l2_bytes = self._usage.new_full_bytes()
        host_bps = sum(context.state.room.kept_bps for context in sources.decisions(Direction.RX))
        is_unexplained = (
            l0_bytes + l1_bytes > l2_bytes and not above_l2 and host_bps < HEAVY_SHARE * total_bps
        )
        self.awaits_reading = is_unexplained or bool(above_l2 - heavy.confirmed)
        if self.awaits_reading:
            await self._usage.refresh(sources, URGENT_READING_S)

    def measure(self, sources: Sources, desired: DesiredState, *, rest_of_host_bps: float) -> Ingress:
        """Return the present ingress. The backend has no counter for the rest of the host."""
        total_bps, bands = desired.directions.rx.total_bps, desired.directions.rx.levels
        assert total_bps is not None
        assert bands is not None
        uses = {**self._usage.history.latest.uses.rx, REST_OF_HOST_UID: Use(Level.L0, rest_of_host_bps)}
        for uid in uses.keys() & {DOWNLOADS_UID, REST_OF_HOST_UID}:
            if uses[uid].rate_bps > 8 * THIN_BYTES_PER_S:  # every node has heartbeats and watches
                self._host_active_s[uid] = sources.clock.monotonic()
        heavy = self._usage.heavy.within(BULK_TAIL_S)
        if is_host_heavy(rest_of_host_bps, total_bps=total_bps, guarantee_bps=bands.l0.guarantee_bps):
            self._host_heavy_s = sources.clock.monotonic()
        if sources.clock.monotonic() - self._host_heavy_s <= BULK_TAIL_S:
            heavy.add(REST_OF_HOST_UID)
        return Ingress(total_bps, bands, uses, heavy, self._latest_level_rates(sources))

    def active(self, desired: DesiredState, now_s: float) -> dict[PodUid, Level] | None:
        """Return the level of everybody who has lately received, or None before the first measurement."""
        bystanders = self._headroom.bystanders
        if not bystanders.at_s:
            return None
        uses = self._usage.history.latest.uses.rx
        active = bystanders.active | {uid for uid, use in uses.items() if use.rate_bps}
        host_levels = {DOWNLOADS_UID: desired.host_ingress or Level.L0, REST_OF_HOST_UID: Level.L0}
        return {pod.uid: pod.level for pod in desired.pods if pod.uid in active} | {
            uid: host_levels[uid] for uid, at_s in self._host_active_s.items() if now_s - at_s < MIN_ACTIVE_S
        }

    def _latest_level_rates(self, sources: Sources) -> PerLevel[int] | None:
        """Return the levels' rates since the last call. The pods' counters can be seconds older."""
        before = self._samples
        samples = (context.state.base for context in sources.decisions(Direction.RX))
        self._samples = {sample.unit: sample for sample in samples if sample}
        rates = [rates_between(before.get(unit), sample) for unit, sample in self._samples.items()]
        known = [unit_rates for unit_rates in rates if unit_rates is not None]
        return PerLevel(*map(sum, zip(*known, strict=True))) if rates and known == rates else None
