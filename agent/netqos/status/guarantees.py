"""Detect levels that have packets to send but get less than their guarantee.

The control loop cannot tell: it reads only the root's backlog, and assumes that a level below its guarantee has none.
The pods' leaf qdiscs, which take about 10 ms to read at 500 pods, show whose packets are queued.
"""

from __future__ import annotations

from collections.abc import Iterator

from netqos.backend import LeafCounters
from netqos.model.composed import PodView
from netqos.model.levels import Direction, Level
from netqos.status.host_ingress import pods_and_downloads
from netqos.status.reading import Leaves
from netqos.status.view import AgentView

MET_FRACTION = 0.9
"""The share of its guarantee from which a level's one-second mean counts as meeting it."""

_MIN_FRAME_BITS = 8 * 42  # an empty UDP datagram


def missed_levels(view: AgentView, direction: Direction, counters: Leaves) -> set[Level]:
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
            is_here = len(units) == 1 or leaf.device == unit.decision.unit.device
            limits_bps = (
                pod.limits[direction].bps or 0,
                (pod.packet_rates[direction].value or 0) * _MIN_FRAME_BITS,
            )
            is_limited = any(0 < bps < guarantee_bps for bps in limits_bps)
            if is_here and not is_limited and rates_bps[pod.level] < MET_FRACTION * guarantee_bps:
                missed.add(pod.level)
    return missed


def _queues(
    view: AgentView, direction: Direction, counters: Leaves
) -> Iterator[tuple[PodView, LeafCounters]]:
    """Yield the leaves with a backlog, except those of rules, which have their own limits and levels."""
    for pod in pods_and_downloads(view):
        for leaf in counters.get(pod.uid, ()):
            if leaf.backlog_bytes and leaf.direction is direction and leaf.rule is None:
                yield pod, leaf
