"""Decide from the pods' use for whom ingress headroom is worth taking, and which pods need long queues."""

from __future__ import annotations

from netqos.engine.usage import bystanders, overload
from netqos.engine.usage.bystanders import Bystanders
from netqos.engine.usage.overload import Overload, Symptoms
from netqos.engine.usage.record import pods_and_downloads
from netqos.model.desired import Team
from netqos.model.levels import Direction, Level
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.controls import Controls
from netqos.runtime.monitors.parts import PartsMonitor
from netqos.runtime.monitors.usage import UsageMonitor

INTERVAL_S, QUIET_INTERVAL_S = 0.25, 0.5
"""The pause between two checks, with and without contention."""

URGENT_READING_S = 0.45
"""The time between two readings while a decision waits for the next."""


class HeadroomMonitor(Monitor):
    """Steps `netqos.engine.usage.bystanders` and `netqos.engine.usage.overload`."""

    def __init__(self, usage: UsageMonitor, parts: PartsMonitor, controls: Controls) -> None:
        """`usage` takes the readings."""
        super().__init__()
        self._usage = usage
        self._parts = parts
        self._controls = controls

    def reset(self) -> None:
        """Forget the pods' traffic."""
        self.bystanders = Bystanders()
        self._overload = Overload()
        self._divided_levels: set[Level] = set()

    async def check(self, sources: Sources) -> float:
        """Check the control loops' latest decisions, and the latest interval if it is new."""
        contexts = sources.decisions(Direction.RX)
        before = self.bystanders
        is_contended = any(context.decision.contention for context in contexts)
        is_on = sources.reconciler.inputs.settings.value.loop.ingress_headroom > 0
        if is_on and is_contended and self._awaits_reading(sources.clock.monotonic()):
            await self._usage.refresh(sources, URGENT_READING_S)
        interval = self._usage.history.latest
        if contexts and interval.end_s > before.at_s:
            self.bystanders = bystanders.step(
                before, interval.end_s, interval.uses.rx, is_contended=is_contended
            )
        bulk = self.bystanders.bulk
        is_present = self.bystanders.is_present
        # A lone job can look like its own bystander, so the standby between bursts needs several receivers.
        # And while a part holds steady downloads back, the link only looks as if a job had paused.
        may_stand_by = self.bystanders.has_several_receivers and not self._parts.holds_steady_downloads
        self._controls.set_headroom(
            has_bystanders=is_present,
            may_stand_by=may_stand_by,
            has_other_senders=not before.bulk <= bulk,
        )
        self._follow_parts(sources)
        self._overload = overload.step(
            self._overload,
            sources.clock.monotonic(),
            max(map(Symptoms.of, contexts), default=Symptoms()),
            receivers=interval.uses.rx,
            bulk=bulk if is_present else set(),
        )
        self._controls.set_long_queues(self._overload.pods)
        return INTERVAL_S if is_contended else QUIET_INTERVAL_S

    def _follow_parts(self, sources: Sources) -> None:
        """When the first team of a level gets a part, end the long queues of the level's other teams."""
        parts = self._usage.parts.rx
        divided_levels = {team.level for team in parts}
        new_levels = divided_levels - self._divided_levels
        self._divided_levels = divided_levels
        composition = sources.reconciler.enforced_composition if new_levels else None
        if composition is not None:
            beside_parts = {
                pod.uid
                for pod in pods_and_downloads(composition.desired)
                if pod.level in new_levels and Team(pod.namespace, pod.level) not in parts
            }
            self._overload = overload.after_new_part(self._overload, beside_parts)

    def _awaits_reading(self, now_s: float) -> bool:
        heavy_since_s = self._overload.heavy_since_s
        awaits_causes = heavy_since_s is not None and now_s - heavy_since_s < 2 * overload.CONFIRMATION_S
        return awaits_causes or (self.bystanders.has_candidate and not self.bystanders.is_present)
