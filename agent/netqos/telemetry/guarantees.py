"""Detect levels that have packets to send but get less than their guarantee.

The control loop cannot tell: it reads only the root's backlog, and assumes that a level below its guarantee has none.
The pods' leaf qdiscs, which take about 10 ms to read at 500 pods, show whose packets are queued.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping

from netqos.backend import LeafCounters
from netqos.errors import NetqosError
from netqos.model.composed import PodView
from netqos.model.health import Finding, warning
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level
from netqos.status.host_ingress import pods_and_downloads
from netqos.status.view import Agent, AgentView

MET_FRACTION = 0.9
"""The share of its guarantee from which a level's one-second mean counts as meeting it."""

INTERVAL_S = 10.0
CONFIRMATIONS, CONFIRM_INTERVAL_S = 20, 0.37
"""A bursty level has a queue now and then, so only an unbroken series of misses counts. The odd interval keeps the
checks from falling into step with periodic traffic."""

_MIN_FRAME_BITS = 8 * 42  # an empty UDP datagram

Counters = Mapping[PodUid, tuple[LeafCounters, ...]]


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


def missed_levels(view: AgentView, direction: Direction, counters: Counters) -> set[Level]:
    """Return the levels that miss their guarantee on any shaping point of a direction.

    A pod whose limit or packet rate can keep it below the guarantee is ignored, because that explains its queue.
    """
    units = [one for one in view.loop.reasoned() if one.decision.unit.direction is direction]
    queues = list(_queues(view, direction, counters))
    missed = set()
    for unit in units:
        rates_bps = view.rates.around(unit.decision).rates_bps
        for pod, leaf in queues:
            guarantee_bps = unit.why.levels[pod.level].guarantees_bps[pod.level]
            is_here = len(units) == 1 or leaf.where.endswith(f" on {unit.decision.unit.device}")
            limits_bps = (
                pod.limits[direction].bps or 0,
                (pod.packet_rates[direction].value or 0) * _MIN_FRAME_BITS,
            )
            is_limited = any(0 < bps < guarantee_bps for bps in limits_bps)
            if is_here and not is_limited and rates_bps[pod.level] < MET_FRACTION * guarantee_bps:
                missed.add(pod.level)
    return missed


def _queues(
    view: AgentView, direction: Direction, counters: Counters
) -> Iterator[tuple[PodView, LeafCounters]]:
    """Yield the leaves with a backlog, except those of rules, which have their own limits and levels."""
    for pod in pods_and_downloads(view):
        for leaf in counters.get(pod.uid, ()):
            if leaf.backlog_bytes and leaf.direction is direction and leaf.rule is None:
                yield pod, leaf
