"""Count the ingress that arrives while the link is full, from the control loop's ticks."""

from __future__ import annotations

from collections import Counter
from typing import Final

from netqos.engine.usage.full_time import FULL_FRACTION
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import Decision, Unit

_RISE_S: Final = 0.1
"""The long tick of a calm link dilutes the start of a burst. So a rise of the load is taken to last only this long."""


class FullIngress:
    """Each level's running total of such bytes. L0's includes the host's unshaped traffic."""

    def __init__(self) -> None:
        self._bytes: Counter[Level] = Counter()
        self._loads: dict[Unit, float] = {}

    def add(self, decision: Decision, *, total_bps: int, host_bps: int) -> None:
        """Add an ingress tick. Headroom counts as used."""
        load = (sum(decision.rates_bps) + host_bps + decision.headroom_bps) / total_bps
        earlier_load = self._loads.get(decision.unit, load)
        self._loads[decision.unit] = load
        peak_load = load + max(0, load - earlier_load) * max(0, decision.elapsed_s / _RISE_S - 1)
        if peak_load >= FULL_FRACTION:
            for level, bps in zip(Level, decision.rates_bps, strict=True):
                self._bytes[level] += round((bps + host_bps * (level is Level.L0)) * decision.elapsed_s / 8)

    def totals(self) -> PerLevel[int]:
        """Return the bytes since the agent started."""
        return PerLevel(*(self._bytes[level] for level in Level))
