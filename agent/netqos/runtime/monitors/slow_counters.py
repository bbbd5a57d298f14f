"""Time the moves of the uplinks' slow counters, from which every other monitor gets their rates."""

from __future__ import annotations

from typing import Final

from netqos.model.counter_rate import POLL_S
from netqos.runtime.monitors.base import Monitor, Sources

_IDLE_PAUSE_S: Final = 1.0


class SlowCounterMonitor(Monitor):
    """Reads only while the counters lack a recent proof of being live, and often only while they have traffic."""

    def reset(self) -> None:
        """Keep the readings, which belong to `Sources.counters`."""

    async def check(self, sources: Sources) -> float:
        """Read the uplinks."""
        needs_polling = await sources.counters.follow_uplinks()
        return POLL_S if needs_polling else _IDLE_PAUSE_S
