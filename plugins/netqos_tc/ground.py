"""What a tree stands on: one device with its total and the levels' promises, and what these come to in a tree. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos_tc import depths, params, queues
from netqos_tc.spec import FQ_CODEL, TBF, FairSpec, LeafQueueSpec, one_queue

NO_LEVELS_PRIO: Final = 1
"""The priority of every pod where nothing is shaped by level."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A workload's leaf: its level, and its limit in bits per second."""

    level: Level
    limit_bps: int | None


@lru_cache(maxsize=4096)
def member(level: Level, limit_bps: int | None) -> Member:
    """A workload's leaf; equal ones are one object."""
    return Member(level=level, limit_bps=limit_bps)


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
            own_bps = band.ceiling_bps if self.total_bps is not None else depths.UNKNOWN_QUEUE_BPS
        return own_bps if limit_bps is None else min(own_bps, limit_bps)

    def prio(self, level: Level) -> int:
        """The priority of the leaves of a level."""
        return level.value if self.bands is not None else NO_LEVELS_PRIO

    def queue(self, rate_bps: int, *, ceiling_bps: int) -> LeafQueueSpec:
        """Choose the qdisc of a leaf that can count on `rate_bps` and never exceeds `ceiling_bps`."""
        if self.codel_ms is not None:
            return _fair_queue(rate_bps, target_ms=self.codel_ms, mtu=self.mtu)
        target_ms = self.queue_ms or depths.QUEUE_MS
        return self._split_queue(ceiling_bps, target_ms=target_ms) or _plain_queue(
            depths.queue_bytes(rate_bps, target_ms=target_ms, mtu=self.mtu)
        )

    def workload_queue(self, level: Level, limit_bps: int | None, *, least_bps: int = 0) -> LeafQueueSpec:
        """The queue of a workload's leaf. `least_bps` is its own rate, where it has one."""
        rate_bps = max(self.countable_bps(level, limit_bps), least_bps)
        ceiling_bps = self.under(level, limit_bps)
        if level is Level.L0 or self._is_told or not self.is_patient:
            return self.queue(rate_bps, ceiling_bps=ceiling_bps)
        return self._split_queue(ceiling_bps, target_ms=depths.PATIENCE_MS) or _plain_queue(
            depths.patient_bytes(rate_bps, ceiling_bps, mtu=self.mtu)
        )

    def _split_queue(self, ceiling_bps: int, *, target_ms: int) -> LeafQueueSpec | None:
        limit = depths.split_queue_bytes(ceiling_bps, target_ms=target_ms, mtu=self.mtu)
        if limit is None or not self.has_tbf:
            return None
        return one_queue(LeafQueueSpec(kind=TBF, limit=limit, split_bytes=depths.split_bytes(self.mtu)))

    @property
    def _is_told(self) -> bool:
        return self.queue_ms is not None or self.codel_ms is not None


@lru_cache(maxsize=4096)
def _plain_queue(limit: int) -> LeafQueueSpec:
    return one_queue(LeafQueueSpec(limit=limit))


@lru_cache(maxsize=4096)
def _fair_queue(rate_bps: int, *, target_ms: int, mtu: int) -> LeafQueueSpec:
    target_us = depths.fair_target_us(rate_bps, target_ms=target_ms, mtu=mtu)
    fair = FairSpec(
        flows=depths.FAIR_FLOWS,
        quantum=params.frame_bytes(mtu),
        target_ticks=queues.codel_ticks(target_us),
        ecn=True,
    )
    limit = depths.fair_bytes(rate_bps, mtu=mtu)
    return one_queue(LeafQueueSpec(kind=FQ_CODEL, limit=limit, fair=fair))
