"""Attribute TCP loss reports (SACKs) to levels, counting only losses beyond the node.

A workload whose own queue dropped packets is left out, because its receivers report those drops too.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from netqos.backend import LeafCounters
from netqos.engine.capacity.signals import REPORTS_PER_LOSS, Losses
from netqos.errors import NetqosError
from netqos.host.network.loss_counter import LossCounter
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info
from netqos.model.ids import IfName, PodUid
from netqos.model.levels import Direction, Level, PerLevel

Counters = Callable[[], Awaitable[Mapping[PodUid, tuple[LeafCounters, ...]]]]
Key = tuple[PodUid, Direction]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Reading:
    """One reading of the counters, by workload and direction.

    `reports` and `leaves` are cumulative. `packets` counts the packets since the previous reading,
    and `dropping` lists the queues that dropped some in that time. `unqueued_bytes` is the traffic in that time of the
    workloads whose packets mostly did not wait, and `queued_bytes` that of the others.
    """

    leaves: Mapping[PodUid, Sequence[LeafCounters]]
    reports: Counter[Key] = field(default_factory=Counter)
    packets: Counter[Key] = field(default_factory=Counter)
    dropping: frozenset[Key] = frozenset()
    unqueued_bytes: Mapping[Key, int] = field(default_factory=dict)
    queued_bytes: Mapping[Direction, int] = field(default_factory=dict)
    has_previous: bool = True


class LossTracker:
    """Computes the losses between consecutive readings. Only one task may use it."""

    def __init__(self, make: Callable[[], LossCounter | None]) -> None:
        """Start disarmed. `make` creates the counter when it is first needed."""
        self._create_counter = make
        self._counter: LossCounter | None = None
        self._is_created = False
        self._reading: _Reading | None = None

    async def arm(self, uplinks: Sequence[IfName], counters: Counters) -> None:
        """Count losses on these uplinks from now on. An empty list stops counting."""
        if uplinks and not self._is_created:
            self._counter, self._is_created = self._create_counter(), True
        if self._counter is None:
            return
        if not uplinks or not self._counter.arm(uplinks):
            self._counter.disarm()
            self._reading = None
        elif self._reading is None:
            # Drops are followed one reading earlier than reports, which arrive up to a round trip after their drop.
            self._reading = _Reading(leaves=await counters(), has_previous=False)

    async def read(
        self, whole: DesiredState, counters: Counters, *, limited_by_cni: Iterable[PodUid] = ()
    ) -> Mapping[Direction, Losses]:
        """Return each direction's losses since the previous reading; empty while disarmed and on the first reading.

        The pods in `limited_by_cni` can wait and lose packets in a queue that their counters do not show.
        """
        if self._counter is None or self._reading is None:
            return {}
        reported = await asyncio.to_thread(self._counter.read)
        owner = {address: pod.uid for pod in whole.pods for address in pod.addresses}
        reports: Counter[Key] = Counter()
        for direction, by_address in reported.items():
            for address, count in by_address.items():
                if address in owner:
                    reports[owner[address], direction] += count
        before, self._reading = self._reading, _next_reading(self._reading, reports, await counters())
        if not before.has_previous:
            return {}
        pods = {pod.uid: pod for pod in whole.pods}
        limited = set(limited_by_cni)
        unqueued = {
            key: count for key, count in self._reading.unqueued_bytes.items() if key[0] not in limited
        }
        now = replace(self._reading, unqueued_bytes=unqueued)
        return {direction: _losses(direction, before, now, pods) for direction in Direction}

    def findings(self, *, needed: bool) -> tuple[Finding, ...]:
        """Report why losses cannot be counted, if they are `needed`."""
        problem: NetqosError | None = self._counter.problem if self._counter is not None else None
        is_unavailable = self._is_created and (self._counter is None or problem is not None)
        if not (needed and is_unavailable):
            return ()
        reason = str(problem) if problem is not None else "nftables is not available"
        return (info("losses-not-counted", "path", f"cannot count packet loss beyond the node: {reason}"),)


def _next_reading(
    before: _Reading, reports: Counter[Key], leaves: Mapping[PodUid, Sequence[LeafCounters]]
) -> _Reading:
    drops: Counter[Key] = Counter()
    packets: Counter[Key] = Counter()
    delays: Counter[Key] = Counter()
    sent_bytes: Counter[Key] = Counter()
    backlogged = {(uid, leaf.direction) for uid, now in leaves.items() for leaf in now if leaf.backlog_bytes}
    for uid, now in leaves.items():
        if now == (previous := before.leaves.get(uid, ())):
            continue
        for sign, counted in ((1, now), (-1, previous)):
            for leaf in counted:
                drops[uid, leaf.direction] += sign * leaf.drops
                packets[uid, leaf.direction] += sign * leaf.sent_packets
                delays[uid, leaf.direction] += sign * leaf.delays
                sent_bytes[uid, leaf.direction] += sign * leaf.sent_bytes
    dropping = frozenset(key for key, count in drops.items() if count)
    # tc shows waiting packets as a backlog, and ebpf as delays.
    unqueued = {
        key: count
        for key, count in sent_bytes.items()
        if key not in backlogged and 2 * delays[key] < packets[key]
    }
    queued: Counter[Direction] = Counter()
    for key in sent_bytes.keys() - unqueued.keys():
        queued[key[1]] += max(0, sent_bytes[key])
    return _Reading(
        reports=reports,
        leaves=leaves,
        packets=packets,
        dropping=dropping,
        unqueued_bytes=unqueued,
        queued_bytes=queued,
    )


def _losses(
    direction: Direction, before: _Reading, now: _Reading, pods: Mapping[PodUid, DesiredPod]
) -> Losses:
    """Sum the losses of the active workloads that dropped nothing locally in the last two readings."""
    dropping_locally = before.dropping | now.dropping
    reports, packets, workloads, losing_bytes = [0, 0, 0], [0, 0, 0], 0, 0
    reports_by_namespace: Counter[str] = Counter()
    packets_by_namespace: Counter[tuple[str, Level]] = Counter()
    for key, sent in now.packets.items():
        pod = pods.get(key[0])
        if key[1] is not direction or key in dropping_locally or pod is None:
            continue
        new = now.reports[key] - before.reports[key]
        level, namespace = pod.level, pod.name.partition("/")[0]
        reports_by_namespace[namespace] += new
        packets_by_namespace[namespace, level] += max(0, sent)
        reports[level.value] += new
        packets[level.value] += max(0, sent)
        workloads += new > 0
        losing_bytes += now.unqueued_bytes.get(key, 0) if new >= REPORTS_PER_LOSS else 0
    return Losses(
        answers=PerLevel(*reports),
        packets=PerLevel(*packets),
        workloads=workloads,
        losing_bytes=losing_bytes,
        queued_bytes=now.queued_bytes.get(direction, 0),
        reports_by_namespace=reports_by_namespace,
        packets_by_namespace=packets_by_namespace,
    )
