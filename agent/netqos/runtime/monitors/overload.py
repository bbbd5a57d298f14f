"""Ask for long ingress queues while headroom alone costs too much, because the senders keep losing packets.

BBR ignores drops, and hundreds of CUBIC flows cause many. A queue that holds their windows slows them by delay
instead, and they then need far less headroom. Short CUBIC transfers are better off without it: they lose little, and
a long queue lets their slow starts arrive in larger bursts.
"""

from __future__ import annotations

from collections.abc import Callable

from netqos.engine.control.reasons import DecisionContext
from netqos.model.desired import MAX_OVERLOADING_PODS
from netqos.runtime.monitors.base import Monitor, Sources

INTERVAL_S = 0.25

HEAVY_DROPS = 0.5
"""Drops are heavy above this fraction of the headroom's limit."""

CONFIRMATIONS = 4
"""The overload begins after this many checks in a row, because the start of any job causes heavy drops."""

HOLD_S = 60.0
"""It ends after this long without any headroom. Each change rewrites the queue of every pod in L1 and L2."""


class OverloadMonitor(Monitor):
    """Keeps the reconciler's input `overloading_pods` up to date."""

    def __init__(self, count_job_pods: Callable[[], int]) -> None:
        """Start without an overload."""
        super().__init__()
        self._count_job_pods = count_job_pods

    def reset(self) -> None:
        """End the overload at the next check."""
        self._heavy_checks = 0
        self._until_s = 0.0
        self._pods = 0

    async def check(self, sources: Sources) -> float:
        """Check the control loops' latest decisions."""
        now_s = sources.clock.monotonic()
        with_headroom = [
            context
            for runner in sources.reconciler.backend_set.runners.values()
            for context in runner.loop.view().newest.values()
            if context.decision.headroom_bps
        ]
        self._heavy_checks = self._heavy_checks + 1 if any(map(_has_heavy_drops, with_headroom)) else 0
        is_confirmed = self._heavy_checks >= CONFIRMATIONS
        if is_confirmed or (with_headroom and now_s < self._until_s):
            self._until_s = now_s + HOLD_S
            # The count falls only under heavy drops, so that pods that come and go do not keep rewriting the queues.
            at_least = 1 if is_confirmed else self._pods
            self._pods = min(max(self._count_job_pods(), at_least), MAX_OVERLOADING_PODS)
        sources.reconciler.inputs.overloading_pods.set(self._pods if now_s < self._until_s else 0)
        return INTERVAL_S


def _has_heavy_drops(context: DecisionContext) -> bool:
    excess_bps = context.state.headroom.mean_excess_bps(context.decision.room_bps or context.policy.total_bps)
    return excess_bps > HEAVY_DROPS * context.policy.max_headroom_bps
