"""Attribute TCP loss reports (SACKs) to levels, counting only losses beyond the node.

A workload whose own queue dropped packets is left out, because its receivers report those drops too.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from netqos.engine.capacity.signals import REPORTS_PER_LOSS, Losses
from netqos.engine.usage.record import Key, PodCounters
from netqos.errors import NetqosError
from netqos.host.network.loss_counter import LossCounter
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info
from netqos.model.ids import IfName, PodUid
from netqos.model.levels import Direction, Level, PerLevel
from netqos.status.rates.reading import Leaves, increases

Counters = Callable[[], Awaitable[Leaves]]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Reading:
    """One reading. `reports` and `leaves` are cumulative, and `moved` has the increases since the previous one."""

    leaves: Leaves
    reports: Counter[Key] = field(default_factory=Counter)
    moved: Mapping[Key, PodCounters] = field(default_factory=dict)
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
            self._counter = self._create_counter()
            self._is_created = True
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
        before = self._reading
        leaves = await counters()
        now = self._reading = _Reading(
            leaves=leaves, reports=reports, moved=increases(before.leaves, leaves, with_new=True)
        )
        if not before.has_previous:
            return {}
        pods = {pod.uid: pod for pod in whole.pods}
        limited = set(limited_by_cni)
        return {
            direction: _losses(direction, before, now, pods, limited_by_cni=limited)
            for direction in Direction
        }

    @property
    def can_count(self) -> bool:
        """Whether losses can be counted, which is assumed until the first try."""
        return not self._is_created or (self._counter is not None and self._counter.problem is None)

    def findings(self, *, needed: bool) -> tuple[Finding, ...]:
        """Report why losses cannot be counted, if they are `needed`."""
        problem: NetqosError | None = self._counter.problem if self._counter is not None else None
        if not needed or self.can_count:
            return ()
        reason = str(problem) if problem is not None else "nftables is not available"
        return (info("losses-not-counted", "path", f"cannot count packet loss beyond the node: {reason}"),)


def _losses(
    direction: Direction,
    before: _Reading,
    now: _Reading,
    pods: Mapping[PodUid, DesiredPod],
    *,
    limited_by_cni: set[PodUid],
) -> Losses:
    """Sum the losses of the active workloads that dropped nothing locally in the last two readings."""
    active = {key: moved for key, moved in now.moved.items() if key[1] is direction and any(moved)}
    # tc shows waiting packets as a backlog, and ebpf as delays.
    queued = {
        key for key, moved in active.items() if moved.backlog_bytes or 2 * moved.delays >= moved.sent_packets
    }
    reports = [0, 0, 0]
    packets = [0, 0, 0]
    workloads = 0
    losing_bytes = 0
    reports_by_namespace: Counter[str] = Counter()
    packets_by_namespace: Counter[tuple[str, Level]] = Counter()
    for key, moved in active.items():
        pod = pods.get(key[0])
        if moved.drops or before.moved.get(key, moved).drops or pod is None:
            continue
        new = now.reports[key] - before.reports[key]
        level = pod.level
        namespace = pod.name.partition("/")[0]
        reports_by_namespace[namespace] += new
        packets_by_namespace[namespace, level] += moved.sent_packets
        reports[level.value] += new
        packets[level.value] += moved.sent_packets
        workloads += new > 0
        if new >= REPORTS_PER_LOSS and key not in queued and pod.uid not in limited_by_cni:
            losing_bytes += moved.sent_bytes
    return Losses(
        reports=PerLevel(*reports),
        packets=PerLevel(*packets),
        workloads=workloads,
        losing_bytes=losing_bytes,
        queued_bytes=sum(active[key].sent_bytes for key in queued),
        reports_by_namespace=reports_by_namespace,
        packets_by_namespace=packets_by_namespace,
    )
