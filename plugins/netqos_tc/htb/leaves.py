"""Compute the leaf classes and leaf qdiscs of workloads and their rules from a tree's parameters."""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final, NamedTuple

from netqos.model.desired import Band, DesiredPod
from netqos.model.levels import Direction, Level, PerLevel
from netqos_tc.htb import params, queue_lengths, rounds
from netqos_tc.htb.limits import NO_EXTRAS, Extras, with_burst
from netqos_tc.htb.params import LeafRates, Shape
from netqos_tc.htb.rule_classes import PodClasses, RuleClass, rates_within
from netqos_tc.model import handles
from netqos_tc.model.handles import TreeKind, kind_on
from netqos_tc.model.keys import ClassKey, Key, QueueKey
from netqos_tc.model.options import CODEL_MS
from netqos_tc.model.specs import FQ_CODEL, TBF, ClassSpec, FqCodelSpec, LeafQueueSpec, Spec

NO_LEVELS_PRIO: Final = 1
"""The HTB priority of every pod when levels are off."""

_WHOLE = (1, 1)


class SharedClass(NamedTuple):
    """A team's class, with its shared limit. It is in both directions, because a minor has one parent in all trees."""

    minor: int
    level: Level
    limit_bps: int | None


LONG_QUEUE_LEVELS: Final = (Level.L1, Level.L2)
"""L0 never gets a long queue."""


class FlowQueues(enum.Enum):
    """Which leaves of a tree queue in fq_codel instead of a FIFO."""

    NONE = enum.auto()
    SLOW_LEAVES = enum.auto()
    """Those whose low ceiling makes them split GSO packets. Their FIFO would hold a datagram, and so be too slow."""
    ALL = enum.auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A workload's level and its limit in bits per second. `long_queue_ms` replaces that of the tree."""

    level: Level
    limit_bps: int | None
    extras: Extras = NO_EXTRAS
    shared: SharedClass | None = None
    long_queue_ms: int | None = None

    @classmethod
    def of(cls, pod: DesiredPod, direction: Direction) -> Member:
        """Return a workload's settings in one direction."""
        return cls(level=pod.level, limit_bps=pod.limits_bps[direction], extras=Extras.of(pod, direction))


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeParameters:
    """The parameters of one device's tree.

    - `total_bps`: the link capacity, None if unknown.
    - `bands`: each level's guarantee and ceiling; None if only pod limits are enforced.
    - `queue_ms`, `codel_ms`: as in `netqos_tc.model.options.Options`.
    - `flow_queues`: the leaves that queue in fq_codel instead of a FIFO, with at most `leaf_memory_bytes` each.
    - `filters`: the kernel has cls_u32.
    - `parts`: the number of uplinks that share `total_bps` and `bands`.
    - `long_queue_ms`: if set, the `long_queue_levels` get long queues (`queue_lengths.long_queue_bytes`).
    - `has_tbf`: the kernel has sch_tbf, which leaves use to split GSO packets.
    - `uplink_mtu`: the MTU on the wire, where it may be below the device's `mtu`.
    """

    ifindex: int
    mtu: int
    total_bps: int | None
    bands: PerLevel[Band] | None
    queue_ms: int | None = None
    filters: bool = True
    parts: int = 1
    codel_ms: int | None = None
    long_queue_ms: int | None = None
    long_queue_levels: tuple[Level, ...] = LONG_QUEUE_LEVELS
    flow_queues: FlowQueues = FlowQueues.NONE
    leaf_memory_bytes: int = queue_lengths.MAX_LEAF_MEMORY
    has_tbf: bool = True
    uplink_mtu: int | None = None

    @property
    def capacity_bps(self) -> int:
        """The link capacity, or a value above any link if it is unknown."""
        return self.total_bps or params.UNKNOWN_TOTAL_BPS

    @property
    def effective_bands(self) -> PerLevel[Band]:
        """The levels' bands; with levels off, bands that guarantee and limit nothing."""
        if self.bands is not None:
            return self.bands
        off = Band(guarantee_bps=0, ceiling_bps=self.capacity_bps, enabled=False)
        return PerLevel(off, off, off)

    def capped_bps(self, level: Level, max_bps: int | None) -> int:
        """Return the lower of a level's ceiling and `max_bps`."""
        ceil_bps = self.ceiling_bps(level)
        return ceil_bps if max_bps is None else min(ceil_bps, max_bps)

    def limit_and_burst(self, limit_bps: int | None, extras: Extras) -> tuple[int | None, int]:
        """Return the limit and the burst in bytes that a workload's classes get on this device."""
        return extras.apply(limit_bps, mtu=self.uplink_mtu or self.mtu)

    def guarantee_bps(self, level: Level) -> int:
        """Return the rate of a level's class, at least `params.FLOOR_BPS`."""
        return max(self.effective_bands[level].guarantee_bps, params.FLOOR_BPS)

    def ceiling_bps(self, level: Level) -> int:
        """Return the ceiling of a level's class, at least `params.FLOOR_BPS`."""
        return max(self.effective_bands[level].ceiling_bps, params.FLOOR_BPS)

    def assured_bps(self, level: Level, limit_bps: int | None) -> int:
        """Return the rate that a leaf's queue is sized for: the lower of its limit and its level's guarantee."""
        band = self.effective_bands[level]
        if band.enabled and band.guarantee_bps > 0:
            level_bps = band.guarantee_bps
        else:
            level_bps = band.ceiling_bps if self.total_bps is not None else queue_lengths.UNKNOWN_QUEUE_BPS
        return level_bps if limit_bps is None else min(level_bps, limit_bps)

    def prio(self, level: Level) -> int:
        """Return the HTB priority of a level's leaves."""
        return level.value if self.bands is not None else NO_LEVELS_PRIO

    def splits(self, level: Level) -> bool:
        """Check whether all leaves of a level split GSO packets."""
        can_split = self.has_tbf and self.codel_ms is None
        return can_split and rounds.must_split(self.ceiling_bps(level), mtu=self.mtu)

    def quantum(self, level: Level) -> int:
        """Return the bytes that each leaf of a level may send per round: the size of the largest packet."""
        return params.frame_bytes(self.mtu) if self.splits(level) else queue_lengths.gso_bytes(self.mtu)

    def queue(self, level: Level, rate_bps: int, *, ceiling_bps: int) -> LeafQueueSpec:
        """Choose the qdisc of a leaf that can count on `rate_bps` and never exceeds `ceiling_bps`."""
        if self.codel_ms is not None:
            fair = _fq_codel(
                rate_bps, ceiling_bps, flows=queue_lengths.FAIR_FLOWS, target_ms=self.codel_ms, mtu=self.mtu
            )
            return LeafQueueSpec(
                kind=FQ_CODEL, limit=queue_lengths.fair_bytes(rate_bps, mtu=self.mtu), fair=fair
            )
        target_ms = self.queue_ms or queue_lengths.QUEUE_MS
        if split_queue := self._split_queue(rate_bps, ceiling_bps, target_ms=target_ms):
            return split_queue
        limit = queue_lengths.queue_bytes(rate_bps, target_ms=target_ms, mtu=self.mtu)
        fifo = self._fifo(level, limit, ceiling_bps=ceiling_bps)
        if self.flow_queues is FlowQueues.ALL:
            return self._flow_queue(fifo, rate_bps, ceiling_bps=ceiling_bps)
        return fifo

    def workload_queue(
        self, level: Level, limit_bps: int | None, *, min_bps: int = 0, burst_bytes: int = 0
    ) -> LeafQueueSpec:
        """Choose the qdisc of a workload or rule leaf. `min_bps` is the leaf's own rate, if it has one."""
        if burst_bytes:  # a burst passes in whole GSO packets, unless the level must split them
            long_enough = replace(self, has_tbf=False).workload_queue(level, limit_bps, min_bps=min_bps)
            return self._tbf(long_enough) if self.splits(level) else long_enough
        rate_bps = max(self.assured_bps(level, limit_bps), min_bps)
        ceiling_bps = self.capped_bps(level, limit_bps)
        if limit_bps is not None:
            rate_bps = queue_lengths.limited_queue_bps(rate_bps, ceiling_bps=ceiling_bps)
        if level not in self.long_queue_levels or self._is_queue_configured or self.long_queue_ms is None:
            return self.queue(level, rate_bps, ceiling_bps=ceiling_bps)
        return self._split_queue(rate_bps, ceiling_bps, target_ms=queue_lengths.LONG_QUEUE_MS) or self._fifo(
            level,
            queue_lengths.long_queue_bytes(rate_bps, ceiling_bps, target_ms=self.long_queue_ms, mtu=self.mtu),
            ceiling_bps=ceiling_bps,
        )

    def _flow_queue(self, fifo: LeafQueueSpec, rate_bps: int, *, ceiling_bps: int) -> LeafQueueSpec:
        """Put fq_codel in the place of a FIFO, below the tbf if there is one.

        CoDel keeps the delay short, so the memory can be sized for the ceiling, which a flow on a long path needs.
        """
        memory_bytes = min(queue_lengths.fair_bytes(ceiling_bps, mtu=self.mtu), self.leaf_memory_bytes)
        return replace(
            fifo,
            kind=TBF if fifo.kind == TBF else FQ_CODEL,
            limit=max(memory_bytes, fifo.limit),
            fair=_fq_codel(
                rate_bps, ceiling_bps, flows=queue_lengths.EGRESS_FLOWS, target_ms=CODEL_MS, mtu=self.mtu
            ),
        )

    def _fifo(self, level: Level, limit: int, *, ceiling_bps: int) -> LeafQueueSpec:
        """TCP keeps a queue only partly full, so one that holds less than two turns misses its share."""
        if self.splits(level):
            return self._tbf(self._bfifo(limit))
        quantum = self.quantum(level)
        fills_turns = self.bands is not None and rounds.saved_bytes(ceiling_bps, quantum) >= quantum
        return self._bfifo(max(limit, 2 * quantum) if fills_turns else limit)

    def _bfifo(self, limit: int) -> LeafQueueSpec:
        return LeafQueueSpec(limit=queue_lengths.with_small_packet_room(limit, mtu=self.mtu))

    def _tbf(self, fifo: LeafQueueSpec) -> LeafQueueSpec:
        return replace(fifo, kind=TBF, split_bytes=queue_lengths.split_bytes(self.mtu))

    def _split_queue(self, rate_bps: int, ceiling_bps: int, *, target_ms: int) -> LeafQueueSpec | None:
        if not (
            self.has_tbf and queue_lengths.is_too_slow_for_gso(ceiling_bps, target_ms=target_ms, mtu=self.mtu)
        ):
            return None
        has_flow_queue = self.flow_queues is not FlowQueues.NONE
        if has_flow_queue or self.ifindex == handles.IFB_INDEX:
            limit = queue_lengths.queue_bytes(ceiling_bps, target_ms=target_ms, mtu=self.mtu)
        else:
            limit = queue_lengths.egress_fifo_bytes(ceiling_bps, target_ms=target_ms, mtu=self.mtu)
        fifo = self._tbf(self._bfifo(limit))
        return self._flow_queue(fifo, rate_bps, ceiling_bps=ceiling_bps) if has_flow_queue else fifo

    @property
    def _is_queue_configured(self) -> bool:
        return self.queue_ms is not None or self.codel_ms is not None


def _fq_codel(rate_bps: int, ceiling_bps: int, *, flows: int, target_ms: int, mtu: int) -> FqCodelSpec:
    target_us = queue_lengths.fair_target_us(rate_bps, target_ms=target_ms, mtu=mtu)
    return FqCodelSpec(
        flows=flows,
        quantum=params.frame_bytes(mtu),
        target_ticks=queue_lengths.codel_ticks(target_us),
        interval_ticks=queue_lengths.codel_ticks(queue_lengths.fair_interval_us(ceiling_bps, mtu=mtu)),
        ecn=True,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class LeafFactory:
    """The inputs shared by all leaves of one tree, or by those below the class `shared`.

    `rates` holds each level's leaf rates. `admitted` is the fraction of its minimum that each rule of a level gets,
    as numerator and denominator. `quanta` are the bytes that a leaf of each level may send per round.
    """

    parameters: TreeParameters
    rates: PerLevel[LeafRates]
    admitted: PerLevel[tuple[int, int]]
    quanta: PerLevel[int]
    shared: SharedClass | None = None

    @property
    def kind(self) -> TreeKind:
        """The constants of this tree's direction."""
        return kind_on(self.parameters.ifindex)

    def parent(self, level: Level) -> int:
        """Return the classid of a level, or of the team's class in it."""
        shared = self.shared
        return self.kind.class_id(shared.minor if shared and shared.level is level else handles.LEVELS[level])

    def with_long_queue(self, long_queue_ms: int | None) -> LeafFactory:
        """Return the factory for a workload that may have a long queue of its own."""
        if long_queue_ms is None:
            return self
        parameters = replace(
            self.parameters, long_queue_ms=long_queue_ms, long_queue_levels=LONG_QUEUE_LEVELS
        )
        return replace(self, parameters=parameters)

    def shape(self, level: Level, rate_bps: int, ceil_bps: int) -> Shape:
        """Shape a class below a level. Its cburst covers two turns, so that it reaches its ceiling in a full level."""
        shape = params.leaf_shape(level, rate_bps, ceil_bps, mtu=self.parameters.mtu)
        if self.parameters.bands is None:
            return shape
        saved_bytes = rounds.saved_bytes(ceil_bps, self.quanta[level])
        return replace(shape, cbuffer=max(shape.cbuffer, params.burst_ticks(saved_bytes, shape.ceil)))

    def leaf(self, level: Level, shape: Shape, *, prio: int, weight: int = 1) -> ClassSpec:
        """Build a leaf class directly under its level or its team's class."""
        return class_spec(self.parent(level), shape, prio=prio, quantum=self.quanta[level] * weight)

    def member(self, member: Member) -> tuple[ClassSpec, LeafQueueSpec]:
        """Build a workload's leaf class and qdisc."""
        parameters = self.parameters
        level = member.level
        limit_bps, burst_bytes = parameters.limit_and_burst(member.limit_bps, member.extras)
        ceil_bps = parameters.capped_bps(level, limit_bps)
        shape = self.shape(level, self.rates[level].pod_bps, ceil_bps)
        queue = parameters.workload_queue(level, limit_bps, burst_bytes=burst_bytes)
        return self.leaf(level, with_burst(shape, burst_bytes), prio=parameters.prio(level)), queue

    def rule_specs(self, pod_classes: PodClasses) -> dict[Key, Spec]:
        """Build a workload's rule classes.

        Rules of the workload's own level share a parent class with the workload's leaf. The parent's rate is the
        sum of its leaves' rates, and its ceiling is the workload's limit.
        """
        specs: dict[Key, Spec] = {}
        limit_bps, burst_bytes = self.parameters.limit_and_burst(pod_classes.limit_bps, pod_classes.extras)
        same_level = [
            rule_class for rule_class in pod_classes.rule_classes if rule_class.level is pod_classes.level
        ]
        for rule_class in pod_classes.rule_classes:
            if rule_class.level is not pod_classes.level:
                parent = self.kind.class_id(handles.LEVELS[rule_class.level])
                specs |= self._rule_leaf(
                    rule_class, self._rule_bps(rule_class), parent=parent, limit_bps=limit_bps
                )
        if not pod_classes.group:
            return specs
        requested = [self.rates[pod_classes.level].pod_bps, *map(self._rule_bps, same_level)]
        rates = rates_within(requested, limit_bps, min_bps=params.smallest_leaf_bps(self.parameters.mtu))
        ceil_bps = self.parameters.capped_bps(pod_classes.level, limit_bps)
        shape = self.shape(pod_classes.level, sum(rates), ceil_bps)
        specs[ClassKey(self.parameters.ifindex, pod_classes.group)] = class_spec(
            self.parent(pod_classes.level), with_burst(shape, burst_bytes)
        )
        remainder = RuleClass(
            item=-1, minor=pod_classes.leaf, level=pod_classes.level, minimum_bps=0, maximum_bps=None
        )
        parent = self.kind.class_id(pod_classes.group)
        for rule_class, rate_bps in zip([remainder, *same_level], rates, strict=True):
            specs |= self._rule_leaf(
                rule_class, rate_bps, parent=parent, limit_bps=limit_bps, burst_bytes=burst_bytes
            )
        return specs

    def _rule_leaf(
        self,
        rule_class: RuleClass,
        rate_bps: int,
        *,
        parent: int,
        limit_bps: int | None,
        burst_bytes: int = 0,
    ) -> dict[Key, Spec]:
        parameters = self.parameters
        max_bps = min((bps for bps in (rule_class.maximum_bps, limit_bps) if bps is not None), default=None)
        # A maximum holds during a burst too. Its leaf then leaves the workload's limit and burst to the parent.
        keeps_maximum = burst_bytes and rule_class.maximum_bps is not None
        ceil_bps = parameters.capped_bps(
            rule_class.level, rule_class.maximum_bps if keeps_maximum else max_bps
        )
        shape = self.shape(rule_class.level, rate_bps, ceil_bps)
        shape = shape if keeps_maximum else with_burst(shape, burst_bytes)
        queue = parameters.workload_queue(
            rule_class.level, max_bps, min_bps=min(rate_bps, ceil_bps), burst_bytes=burst_bytes
        )
        return {
            ClassKey(parameters.ifindex, rule_class.minor): class_spec(
                parent, shape, prio=parameters.prio(rule_class.level), quantum=self.quanta[rule_class.level]
            ),
            QueueKey(parameters.ifindex, rule_class.minor): queue,
        }

    def _rule_bps(self, rule_class: RuleClass) -> int:
        """Return a rule's rate: the admitted part of its minimum, and at least the rate of any other leaf."""
        numerator, denominator = self.admitted[rule_class.level]
        return max(
            rule_class.minimum_bps // self.parameters.parts * numerator // denominator,
            self.rates[rule_class.level].pod_bps,
        )


@lru_cache(maxsize=4096)
def cached_rule_specs(factory: LeafFactory, pod_classes: PodClasses) -> Mapping[Key, Spec]:
    """Cache `LeafFactory.rule_specs`, which takes a third of the planning time at 4,000 rule classes."""
    return factory.rule_specs(pod_classes)


def leaf_factory(
    parameters: TreeParameters, members: Mapping[int, Member], ruled_pods: Sequence[PodClasses]
) -> LeafFactory:
    """Compute the leaf rates for one device. The unknown leaf counts as a leaf of L1."""
    counts = {Level.L0: 0, Level.L1: 1, Level.L2: 0}
    minima_bps = dict.fromkeys(Level, 0)
    for member in members.values():
        counts[member.level] += 1
    for rule_class in (rule_class for pod_classes in ruled_pods for rule_class in pod_classes.rule_classes):
        counts[rule_class.level] += 1
        minima_bps[rule_class.level] += rule_class.minimum_bps // parameters.parts
    l0, l1, l2 = (_rates(parameters, level, counts[level]) for level in Level)
    rates = PerLevel(l0, l1, l2)
    taken_bps = {level: counts[level] * rates[level].pod_bps + 2 * rates[level].host_bps for level in Level}
    p0, p1, p2 = (_admitted(parameters, level, taken_bps[level], minima_bps[level]) for level in Level)
    quanta = PerLevel(*map(parameters.quantum, Level))
    return LeafFactory(parameters=parameters, rates=rates, admitted=PerLevel(p0, p1, p2), quanta=quanta)


def _rates(parameters: TreeParameters, level: Level, count: int) -> LeafRates:
    return params.leaf_rates(level, parameters.guarantee_bps(level) // parameters.parts, count)


def _admitted(parameters: TreeParameters, level: Level, taken_bps: int, minima_bps: int) -> tuple[int, int]:
    """Return the fraction of the rules' minima that fits into half of the level's guarantee on this device.

    `netqos.engine.pods.rule_budget` admits minima against the whole direction, and one device may have less.
    """
    available_bps = max(0, parameters.guarantee_bps(level) // parameters.parts // 2 - taken_bps)
    return (available_bps, minima_bps) if minima_bps > available_bps else _WHOLE


def class_spec(
    parent: int, shape: Shape, *, prio: int | None = None, quantum: int | None = None
) -> ClassSpec:
    """Build a class spec from a shape."""
    return ClassSpec(
        parent=parent,
        rate=shape.rate,
        ceil=shape.ceil,
        buffer=shape.buffer,
        cbuffer=shape.cbuffer,
        prio=prio,
        quantum=quantum,
    )
