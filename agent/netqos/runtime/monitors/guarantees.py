"""Warn of the levels that keep missing their guarantee."""

from __future__ import annotations

import asyncio

from netqos.errors import NetqosError
from netqos.model.health import Finding, warning
from netqos.model.levels import Direction, Level
from netqos.status.guarantees import MET_FRACTION, missed_levels
from netqos.status.view import Agent

INTERVAL_S = 10.0
CONFIRMATIONS, CONFIRM_INTERVAL_S = 20, 0.37
"""A bursty level has a queue now and then, so only an unbroken series of misses counts. The odd interval keeps the
checks from falling into step with periodic traffic."""


class GuaranteeMonitor:
    """Reports the levels that keep missing their guarantee."""

    def __init__(self) -> None:
        """Start without a miss."""
        self._misses: dict[tuple[Direction, Level], int] = {}

    async def run(self, agent: Agent) -> None:
        """Check the guarantees until cancelled."""
        while True:
            is_unsure = any(count < CONFIRMATIONS for count in self._misses.values())
            await asyncio.sleep(CONFIRM_INTERVAL_S if is_unsure else INTERVAL_S)
            await self.check(agent)

    async def check(self, agent: Agent) -> None:
        """Count one more miss for each level that misses its guarantee now, and reset the others."""
        view = agent.view()
        has_traffic = any(any(view.rates.around(one.decision).rates_bps) for one in view.loop.reasoned())
        try:
            counters = await agent.all_counters() if has_traffic or self._misses else {}
        except NetqosError:  # the backend's own findings report it
            counters = {}
        self._misses = {
            (direction, level): self._misses.get((direction, level), 0) + 1
            for direction in Direction
            for level in sorted(missed_levels(view, direction, counters), key=lambda one: one.value)
        }

    def findings(self) -> tuple[Finding, ...]:
        """Return a warning for each confirmed miss."""
        return tuple(
            warning(
                "guarantee-missed",
                f"{direction.pod_word} {level.name}",
                f"its pods have queued packets, but it gets less than {MET_FRACTION:.0%} of its guarantee",
                hint="check that the link carries the total, and look for pause frames (ethtool -S) and a CPU "
                "saturated by softirqs",
            )
            for (direction, level), count in self._misses.items()
            if count >= CONFIRMATIONS
        )
