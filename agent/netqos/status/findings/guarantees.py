"""Detect levels that have packets to send but get less than their guarantee.

With tc, the control loop reads only the root's backlog, so the pods' leaf qdiscs must show whose packets are queued.
With ebpf, the pods have no queues, and the loop reads each level's own backlog.
"""

from __future__ import annotations

from collections.abc import Iterator

from netqos.backend import LeafCounters
from netqos.model.composed import PodView
from netqos.model.finding_codes import Scope, effect_of
from netqos.model.levels import Direction, Level
from netqos.model.traffic import Unit
from netqos.status.host_ingress import pods_and_downloads
from netqos.status.rates.means import Mean
from netqos.status.rates.reading import Leaves
from netqos.status.view import AgentView

MET_FRACTION = 0.9
"""The share of its guarantee from which a level's one-second mean counts as meeting it."""

_ALWAYS = 0.99  # of a second; a level that pauses gets less than its guarantee for that reason
_MIN_FRAME_BITS = 8 * 42  # an empty UDP datagram


def missed_levels(view: AgentView, direction: Direction, counters: Leaves) -> set[Level]:
    """Return the levels that miss their guarantee on any shaping point of a direction.

    A pod whose limit, shared limit or packet rate can keep it below the guarantee is ignored: that explains its queue.
    """
    units = [unit for unit in view.loop.reasoned() if unit.decision.unit.direction is direction]
    queues = list(_queues(view, direction, counters))
    missed = set()
    for unit in units:
        mean = view.rates.around(unit.decision)
        guarantees_bps = {level: unit.why.levels[level].guarantees_bps[level] for level in Level}
        waiting = _backlogged_levels(view, unit.decision.unit, mean)
        for pod, leaf in queues:
            is_here = len(units) == 1 or leaf.device == unit.decision.unit.device
            limits_bps = (
                pod.limits[direction].bps or 0,
                pod.shared_bps(direction) or 0,
                (pod.packet_rates[direction].value or 0) * _MIN_FRAME_BITS,
            )
            is_limited = any(0 < bps < guarantees_bps[pod.level] for bps in limits_bps)
            if is_here and not is_limited:
                waiting.add(pod.level)
        missed |= {level for level in waiting if mean.rates_bps[level] < MET_FRACTION * guarantees_bps[level]}
    return missed


def _backlogged_levels(view: AgentView, unit: Unit, mean: Mean) -> set[Level]:
    """Return the levels whose own queue never emptied. Packets that wait for a pod's limit are not in that queue."""
    sample = view.loop.newest[unit].state.base
    lacks_guarantees = any(
        finding.subject == unit.direction.value and effect_of(finding.code).scope is Scope.GUARANTEES
        for backend in view.backends.values()
        for finding in backend.findings
    )
    if sample is None or sample.level_backlogged is None or lacks_guarantees:
        return set()
    return {level for level in Level if mean.backlog[level] >= _ALWAYS}


def _queues(
    view: AgentView, direction: Direction, counters: Leaves
) -> Iterator[tuple[PodView, LeafCounters]]:
    """Yield the leaves with a backlog, except those of rules, which have their own limits and levels."""
    for pod in pods_and_downloads(view):
        for leaf in counters.get(pod.uid, ()):
            if leaf.backlog_bytes and leaf.direction is direction and leaf.rule is None:
                yield pod, leaf
