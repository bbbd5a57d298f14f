"""Let a `netqos.backend.Balancing` backend act on fresh counters while pods may be waiting for each other."""

from __future__ import annotations

from netqos.backend import Balancing
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.runtime.monitors.peaks import JITTER, PODS_PER_S, SPAN_S
from netqos.runtime.runner import BackendRunner

INTERVAL_S = 0.5


class BalancingMonitor(Monitor):
    """Up to `PODS_PER_S` pods, the readings that are taken for the peaks are recent enough."""

    def reset(self) -> None:
        """Balance at least once more, so that no adjustment stays behind after a failure."""
        self._is_active = True

    async def check(self, sources: Sources) -> float:
        """Balance if a level may be full. The control loop cannot tell that of a shared limit."""
        composition = sources.reconciler.enforced_composition
        runners = [
            runner
            for runner in sources.reconciler.backend_set.runners.values()
            if isinstance(runner.backend, Balancing)
        ]
        if composition is None or not runners:
            return INTERVAL_S
        is_urgent = self._is_active or any(map(_is_loaded, runners))
        if is_urgent:
            await sources.counters.get((1 + JITTER) * max(SPAN_S, len(composition.pods) / PODS_PER_S))
        if is_urgent or composition.desired.shared_limits:
            self._is_active = True in [await runner.balance() for runner in runners]
        return INTERVAL_S


def _is_loaded(runner: BackendRunner) -> bool:
    decisions = runner.loop.view().decisions.values()
    return any(decision.contention or any(decision.backlogged) for decision in decisions)
