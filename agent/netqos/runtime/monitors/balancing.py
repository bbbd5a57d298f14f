"""Let a `netqos.backend.Balancing` backend act on fresh counters while pods may be waiting for each other."""

from __future__ import annotations

from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.controls import Controls
from netqos.runtime.monitors.usage import JITTER, PODS_PER_S, SPAN_S, UsageMonitor

INTERVAL_S = 0.5


class BalancingMonitor(Monitor):
    """Up to `PODS_PER_S` pods, the usual readings are recent enough."""

    def __init__(self, usage: UsageMonitor, controls: Controls) -> None:
        """`usage` takes the readings."""
        super().__init__()
        self._usage = usage
        self._controls = controls

    def reset(self) -> None:
        """Balance at least once more, so that no adjustment stays behind after a failure."""
        self._is_active = True

    async def check(self, sources: Sources) -> float:
        """Balance if a level may be full. The control loop cannot tell that of a shared limit."""
        composition = sources.reconciler.enforced_composition
        if composition is None:
            return INTERVAL_S
        decisions = [context.decision for context in sources.decisions(*Direction)]
        is_urgent = self._is_active or any(
            decision.contention or any(decision.backlogged) for decision in decisions
        )
        if is_urgent:
            await self._usage.refresh(sources, (1 + JITTER) * max(SPAN_S, len(composition.pods) / PODS_PER_S))
        if is_urgent or composition.desired.shared_limits:
            self._is_active = await self._controls.balance()
        return INTERVAL_S
