"""Decide from the pods' use for whom ingress headroom is worth taking, and which pods need long queues."""

from __future__ import annotations

from netqos.engine.usage import bystanders, overload
from netqos.engine.usage.bystanders import Bystanders
from netqos.engine.usage.overload import Overload, Symptoms
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.controls import Controls
from netqos.runtime.monitors.usage import UsageMonitor

INTERVAL_S, QUIET_INTERVAL_S = 0.25, 0.5
"""The pause between two checks, with and without contention."""

URGENT_READING_S = 0.45
"""The time between two readings while a decision waits for the next."""


class HeadroomMonitor(Monitor):
    """Steps `netqos.engine.usage.bystanders` and `netqos.engine.usage.overload`."""

    def __init__(self, usage: UsageMonitor, controls: Controls) -> None:
        """`usage` takes the readings."""
        super().__init__()
        self._usage = usage
        self._controls = controls

    def reset(self) -> None:
        """Forget the pods' traffic."""
        self.bystanders = Bystanders()
        self._overload = Overload()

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
                before,
                interval.end_s,
                interval.uses.rx,
                heavy=self._usage.heavy.within(0),
                is_contended=is_contended,
            )
        bulk = self.bystanders.bulk
        is_present = self.bystanders.is_present
        self._controls.set_headroom(has_bystanders=is_present, has_other_senders=not before.bulk <= bulk)
        self._overload = overload.step(
            self._overload,
            sources.clock.monotonic(),
            max(map(Symptoms.of, contexts), default=Symptoms()),
            receivers=interval.uses.rx,
            candidates=bulk - self._usage.covered_by_windows if is_present else set(),
        )
        self._controls.set_long_queues(self._overload.pods)
        return INTERVAL_S if is_contended else QUIET_INTERVAL_S

    def _awaits_reading(self, now_s: float) -> bool:
        since_s = self._overload.since_s
        awaits_causes = since_s is not None and now_s - since_s < 2 * overload.CONFIRMATION_S
        return awaits_causes or (self.bystanders.has_candidate and not self.bystanders.is_present)
