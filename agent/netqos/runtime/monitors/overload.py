"""Ask for long ingress queues while downloads need much headroom.

BBR ignores drops, and hundreds of CUBIC flows cause many. A queue that holds their windows slows them by delay
instead, and they then need far less headroom.
"""

from __future__ import annotations

import math

from netqos.runtime.monitors.base import Monitor, Sources

INTERVAL_S = 0.25

OVERLOADED_FRACTION = 0.5
"""The overload begins at this fraction of the headroom's limit."""

HOLD_S = 60.0
"""It ends after this long without any headroom. Each change rewrites the queue of every pod in L1 and L2."""


class OverloadMonitor(Monitor):
    """Keeps the reconciler's input `is_ingress_overloaded` up to date."""

    def reset(self) -> None:
        """End the overload at the next check."""
        self._until_s = -math.inf

    async def check(self, sources: Sources) -> float:
        """Check the control loops' latest decisions."""
        now_s = sources.clock.monotonic()
        fraction = 0.0 if now_s < self._until_s else OVERLOADED_FRACTION
        for runner in sources.reconciler.backend_set.runners.values():
            for context in runner.loop.view().newest.values():
                if context.decision.headroom_bps > fraction * context.policy.max_headroom_bps:
                    self._until_s = now_s + HOLD_S
        sources.reconciler.inputs.is_ingress_overloaded.set(now_s < self._until_s)
        return INTERVAL_S
