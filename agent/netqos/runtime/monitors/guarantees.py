"""Warn of the levels that keep missing their guarantee."""

from __future__ import annotations

from netqos.engine.debounce import Debounce, Streak
from netqos.model.health import Finding, warning
from netqos.model.levels import Direction, Level
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.status.findings.guarantees import MET_FRACTION, missed_levels

INTERVAL_S = 10.0
CONFIRMATIONS, CONFIRM_INTERVAL_S = 20, 0.37
"""A bursty level has a queue now and then, so only an unbroken series of misses counts. The odd interval keeps the
checks from falling into step with periodic traffic."""


_DEBOUNCE = Debounce(raise_hits=CONFIRMATIONS)


class GuaranteeMonitor(Monitor):
    """Reports the levels that keep missing their guarantee."""

    def reset(self) -> None:
        """Forget the misses."""
        self.findings = ()
        self._misses: dict[tuple[Direction, Level], Streak] = {}

    async def check(self, sources: Sources) -> float:
        """Count one more miss for each level that misses its guarantee now, and reset the others."""
        view = sources.view()
        samples = filter(None, (context.state.base for context in view.loop.newest.values()))
        if not self._misses and not any(sample.has_backlog for sample in samples):
            return INTERVAL_S
        reading = await sources.counters.get(CONFIRM_INTERVAL_S / 2)  # each confirmation needs its own
        missed = {
            (direction, level): 1
            for direction in Direction
            for level in sorted(missed_levels(view, direction, reading.leaves if reading else {}), key=str)
        }
        self._misses = _DEBOUNCE.step(self._misses, missed, view.now_s)
        self.findings = tuple(_finding(*key) for key, streak in self._misses.items() if streak.is_raised)
        return INTERVAL_S if len(self.findings) == len(self._misses) else CONFIRM_INTERVAL_S


def _finding(direction: Direction, level: Level) -> Finding:
    return warning(
        "guarantee-missed",
        f"{direction.pod_word} {level.name}",
        f"its pods have queued packets, but it gets less than {MET_FRACTION:.0%} of its guarantee",
        hint="check that the link carries the total, and look for pause frames (ethtool -S) and a CPU "
        "saturated by softirqs",
    ).only_in(direction)
