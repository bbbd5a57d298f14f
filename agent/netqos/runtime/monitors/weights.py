"""Keep the pods' weights up to date, with `policy.shareBy: namespace`."""

from __future__ import annotations

from netqos.engine.usage import weights
from netqos.engine.usage.record import pods_and_downloads
from netqos.engine.usage.shares import shares_of
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction, PerDirection
from netqos.model.weights import NO_WEIGHTS, Sharer, Weights
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.controls import Controls
from netqos.runtime.monitors.usage import UsageMonitor

INTERVAL_S, UNUSED_INTERVAL_S = 0.5, 2.0
"""The pause between two checks, while the levels are shared by namespace and by pod."""


class WeightMonitor(Monitor):
    """Runs `netqos.engine.usage.weights` after each interval of `UsageMonitor`, and tells that monitor the result."""

    def __init__(self, usage: UsageMonitor, controls: Controls) -> None:
        """`usage` has the pods' rates."""
        super().__init__()
        self._usage = usage
        self._controls = controls

    def reset(self) -> None:
        """Reset all weights first, also those that an earlier daemon has left, as soon as a backend can do that."""
        self._applied_s: float | None = None

    async def check(self, sources: Sources) -> float:
        """Choose the weights, if there is a new interval."""
        composition = sources.reconciler.enforced_composition
        if self._applied_s is None or composition is None or not composition.desired.shares_by_namespace:
            if self._applied_s is None or self._usage.weights != NO_WEIGHTS:
                await self._apply(NO_WEIGHTS)
            return UNUSED_INTERVAL_S
        if self._usage.history.latest.end_s > self._applied_s:
            tx, rx = (self._choose(composition.desired, direction) for direction in Direction)
            await self._apply(PerDirection(tx=tx, rx=rx))
        return INTERVAL_S

    async def _apply(self, new_weights: Weights) -> None:
        end_s = self._usage.history.latest.end_s
        is_applied = await self._controls.set_weights(new_weights)
        self._usage.weights = new_weights if is_applied else NO_WEIGHTS
        self._applied_s = end_s if is_applied else None

    def _choose(self, desired: DesiredState, direction: Direction) -> dict[Sharer, float]:
        uses = self._usage.history.latest.uses[direction]
        shares = []
        for pod in pods_and_downloads(desired):
            if pod.weight and pod.uid in uses:
                leaves = self._usage.leaves_of(pod, direction) if pod.rules[direction] else ()
                shares += shares_of(
                    pod, direction, uses[pod.uid], leaves, weights=self._usage.weights[direction]
                )
        return weights.choose(shares)
