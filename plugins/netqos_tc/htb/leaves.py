"""The leaves of workloads and of their rules in one tree, from what all of that tree have in common. Pure.

What a tree stands on: one device with its total and the levels' promises, and what these come to in a tree. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos_tc.htb import params, queue_lengths
from netqos_tc.htb.params import LeafRates, Shape
from netqos_tc.htb.rule_classes import Branch, Twig, rates_within
from netqos_tc.model import handles
from netqos_tc.model.handles import TreeKind, kind_on
from netqos_tc.model.keys import ClassKey, Key, QueueKey
from netqos_tc.model.specs import (
    FQ_CODEL,
    TBF,
    ClassSpec,
    FairSpec,
    LeafQueueSpec,
    Spec,
)

NO_LEVELS_PRIO: Final = 1
"""The priority of every pod where nothing is shaped by level."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A workload's leaf: its level, and its limit in bits per second."""

    level: Level
    limit_bps: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Ground:
    """What a tree stands on. `total_bps` None: unknown; `bands` None: nothing is shaped by level, only limits bite.

    `parts` is how many uplinks share total and bands: 1 where they are its own. `queue_ms`: milliseconds of its rate in
    each leaf's bfifo, None: as was measured best. `codel_ms`: leaves have fq_codel with this target, None: bfifo.
    `is_patient`: packets of L1 and L2 rather wait than are dropped (`depths.patient_bytes`).
    `has_tbf`: the kernel has sch_tbf, which leaves with a low ceiling use to split GSO packets.
    """

    ifindex: int
    mtu: int
    total_bps: int | None
    bands: PerLevel[Band] | None
    queue_ms: int | None = None
    filters: bool = True
    parts: int = 1
    codel_ms: int | None = None
    is_patient: bool = False
    has_tbf: bool = True

    @property
    def most_bps(self) -> int:
        """The total, or what is taken for one that is unknown."""
        return self.total_bps or params.UNKNOWN_TOTAL_BPS

    @property
    def in_force(self) -> PerLevel[Band]:
        """The bands; without levels such as promise and take away nothing."""
        if self.bands is not None:
            return self.bands
        off = Band(guarantee_bps=0, ceiling_bps=self.most_bps, enabled=False)
        return PerLevel(off, off, off)

    def under(self, level: Level, most_bps: int | None) -> int:
        """The ceiling of something in a level that may have `most_bps`."""
        ceil_bps = self.ceiling_bps(level)
        return ceil_bps if most_bps is None else min(ceil_bps, most_bps)

    def guarantee_bps(self, level: Level) -> int:
        """What a level's class has as its rate, never nothing."""
        return max(self.in_force[level].guarantee_bps, params.FLOOR_BPS)

    def ceiling_bps(self, level: Level) -> int:
        """The most that a level may have, never nothing."""
        return max(self.in_force[level].ceiling_bps, params.FLOOR_BPS)

    def countable_bps(self, level: Level, limit_bps: int | None) -> int:
        """The rate for which a leaf's queue is made: what it can count on, min(limit, guarantee of its level)."""
        band = self.in_force[level]
        if band.enabled and band.guarantee_bps > 0:
            own_bps = band.guarantee_bps
        else:
            own_bps = band.ceiling_bps if self.total_bps is not None else queue_lengths.UNKNOWN_QUEUE_BPS
        return own_bps if limit_bps is None else min(own_bps, limit_bps)

    def prio(self, level: Level) -> int:
        """The priority of the leaves of a level."""
        return level.value if self.bands is not None else NO_LEVELS_PRIO

    def queue(self, rate_bps: int, *, ceiling_bps: int) -> LeafQueueSpec:
        """Choose the qdisc of a leaf that can count on `rate_bps` and never exceeds `ceiling_bps`."""
        if self.codel_ms is not None:
            return _fair_queue(rate_bps, target_ms=self.codel_ms, mtu=self.mtu)
        target_ms = self.queue_ms or queue_lengths.QUEUE_MS
        return self._split_queue(ceiling_bps, target_ms=target_ms) or _plain_queue(
            queue_lengths.queue_bytes(rate_bps, target_ms=target_ms, mtu=self.mtu)
        )

    def workload_queue(self, level: Level, limit_bps: int | None, *, least_bps: int = 0) -> LeafQueueSpec:
        """The queue of a workload's leaf. `least_bps` is its own rate, where it has one."""
        rate_bps = max(self.countable_bps(level, limit_bps), least_bps)
        ceiling_bps = self.under(level, limit_bps)
        if level is Level.L0 or self._is_told or not self.is_patient:
            return self.queue(rate_bps, ceiling_bps=ceiling_bps)
        return self._split_queue(ceiling_bps, target_ms=queue_lengths.PATIENCE_MS) or _plain_queue(
            queue_lengths.patient_bytes(rate_bps, ceiling_bps, mtu=self.mtu)
        )

    def _split_queue(self, ceiling_bps: int, *, target_ms: int) -> LeafQueueSpec | None:
        limit = queue_lengths.split_queue_bytes(ceiling_bps, target_ms=target_ms, mtu=self.mtu)
        if limit is None or not self.has_tbf:
            return None
        return LeafQueueSpec(kind=TBF, limit=limit, split_bytes=queue_lengths.split_bytes(self.mtu))

    @property
    def _is_told(self) -> bool:
        return self.queue_ms is not None or self.codel_ms is not None


def _plain_queue(limit: int) -> LeafQueueSpec:
    return LeafQueueSpec(limit=limit)


def _fair_queue(rate_bps: int, *, target_ms: int, mtu: int) -> LeafQueueSpec:
    target_us = queue_lengths.fair_target_us(rate_bps, target_ms=target_ms, mtu=mtu)
    fair = FairSpec(
        flows=queue_lengths.FAIR_FLOWS,
        quantum=params.frame_bytes(mtu),
        target_ticks=queue_lengths.codel_ticks(target_us),
        ecn=True,
    )
    limit = queue_lengths.fair_bytes(rate_bps, mtu=mtu)
    return LeafQueueSpec(kind=FQ_CODEL, limit=limit, fair=fair)


_WHOLE = (1, 1)


@dataclass(frozen=True, slots=True, kw_only=True)
class Basis:
    """What leaves are made from, beside what is asked for each: where equal, so are the leaves.

    `rates` are those of a level's leaves, `admitted` the part of its minimum, as numerator and denominator, that each
    rule of a level has.
    """

    ground: Ground
    rates: PerLevel[LeafRates]
    admitted: PerLevel[tuple[int, int]]

    @property
    def kind(self) -> TreeKind:
        """The kind of the tree."""
        return kind_on(self.ground.ifindex)

    def leaf(self, level: Level, shape: Shape, *, prio: int, weight: int = 1) -> ClassSpec:
        """A leaf under its level."""
        quantum = params.quantum(self.ground.mtu, weight=weight)
        return made_class(self.kind.class_id(handles.LEVELS[level]), shape, prio=prio, quantum=quantum)

    def member(self, member: Member) -> tuple[ClassSpec, LeafQueueSpec]:
        """A workload's leaf, and what is in it."""
        ground, level = self.ground, member.level
        ceil_bps = ground.under(level, member.limit_bps)
        shape = params.leaf_shape(level, self.rates[level].pod_bps, ceil_bps, mtu=ground.mtu)
        queue = ground.workload_queue(level, member.limit_bps)
        return self.leaf(level, shape, prio=ground.prio(level)), queue

    def branch(self, branch: Branch) -> dict[Key, Spec]:
        """The leaves of a workload's rules; those of its own level stand with its own leaf under one class.

        That class lets through what its leaves have together, and borrows up to the workload's limit.
        """
        specs: dict[Key, Spec] = {}
        own = [one for one in branch.twigs if one.level is branch.level]
        for twig in branch.twigs:
            if twig.level is not branch.level:
                parent = self.kind.class_id(handles.LEVELS[twig.level])
                specs |= self._twig(twig, self._twig_bps(twig), parent=parent)
        if not branch.group:
            return specs
        wanted = [self.rates[branch.level].pod_bps, *map(self._twig_bps, own)]
        rates = rates_within(wanted, branch.limit_bps, least_bps=params.smallest_leaf_bps(self.ground.mtu))
        ceil_bps = self.ground.under(branch.level, branch.limit_bps)
        shape = params.leaf_shape(branch.level, sum(rates), ceil_bps, mtu=self.ground.mtu)
        level_id = self.kind.class_id(handles.LEVELS[branch.level])
        specs[ClassKey(self.ground.ifindex, branch.group)] = made_class(level_id, shape)
        rest = Twig(item=-1, minor=branch.leaf, level=branch.level, minimum_bps=0, maximum_bps=None)
        parent = self.kind.class_id(branch.group)
        for twig, rate_bps in zip([rest, *own], rates, strict=True):
            specs |= self._twig(twig, rate_bps, parent=parent, limit_bps=branch.limit_bps)
        return specs

    def _twig(
        self, twig: Twig, rate_bps: int, *, parent: int, limit_bps: int | None = None
    ) -> dict[Key, Spec]:
        ground = self.ground
        most_bps = min((bps for bps in (twig.maximum_bps, limit_bps) if bps is not None), default=None)
        ceil_bps = ground.under(twig.level, most_bps)
        shape = params.leaf_shape(twig.level, rate_bps, ceil_bps, mtu=ground.mtu)
        quantum = params.quantum(ground.mtu)
        queue = ground.workload_queue(twig.level, most_bps, least_bps=min(rate_bps, ceil_bps))
        return {
            ClassKey(ground.ifindex, twig.minor): made_class(
                parent, shape, prio=ground.prio(twig.level), quantum=quantum
            ),
            QueueKey(ground.ifindex, twig.minor): queue,
        }

    def _twig_bps(self, twig: Twig) -> int:
        """A rule's rate: its minimum as far as there is room for it, at least that of any leaf."""
        part, whole = self.admitted[twig.level]
        return max(twig.minimum_bps // self.ground.parts * part // whole, self.rates[twig.level].pod_bps)


@lru_cache(maxsize=4096)
def branch_specs(on: Basis, branch: Branch) -> Mapping[Key, Spec]:
    """Cache `Basis.branch`, a third of the planning time at 4,000 rule classes."""
    return on.branch(branch)


def basis(ground: Ground, members: Mapping[int, Member], branches: Sequence[Branch]) -> Basis:
    """What the leaves of one device are made from. The unknown leaf is one of L1's."""
    counts = {Level.L0: 0, Level.L1: 1, Level.L2: 0}
    wanted_bps = dict.fromkeys(Level, 0)
    for member in members.values():
        counts[member.level] += 1
    for twig in (twig for branch in branches for twig in branch.twigs):
        counts[twig.level] += 1
        wanted_bps[twig.level] += twig.minimum_bps // ground.parts
    l0, l1, l2 = (_rates(ground, level, counts[level]) for level in Level)
    rates = PerLevel(l0, l1, l2)
    taken_bps = {one: counts[one] * rates[one].pod_bps + 2 * rates[one].host_bps for one in Level}
    p0, p1, p2 = (_admitted(ground, one, taken_bps[one], wanted_bps[one]) for one in Level)
    return Basis(ground=ground, rates=rates, admitted=PerLevel(p0, p1, p2))


def _rates(ground: Ground, level: Level, count: int) -> LeafRates:
    return params.leaf_rates(level, ground.guarantee_bps(level) // ground.parts, count)


def _admitted(ground: Ground, level: Level, taken_bps: int, wanted_bps: int) -> tuple[int, int]:
    """The part of their minima that a level's rules have: what half of its guarantee has left for them here.

    They were admitted with all of the direction (`netqos.engine.pods.rule_budget`); a device may have less.
    """
    room_bps = max(0, ground.guarantee_bps(level) // ground.parts // 2 - taken_bps)
    return (room_bps, wanted_bps) if wanted_bps > room_bps else _WHOLE


def made_class(
    parent: int, shape: Shape, *, prio: int | None = None, quantum: int | None = None
) -> ClassSpec:
    """A class as HTB has it, one object for all equal ones."""
    return ClassSpec(
        parent=parent,
        rate=shape.rate,
        ceil=shape.ceil,
        buffer=shape.buffer,
        cbuffer=shape.cbuffer,
        prio=prio,
        quantum=quantum,
    )
