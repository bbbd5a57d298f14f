"""A unit's HTB tree as a fluid: total, levels and leaves with the numbers that the tc backend gives them.

The numbers are those of `netqos_tc.htb.params`, which the engine must not import;
`tests/unit/netqos_tc/htb/test_simulation_matches.py`
compares the two. Bits per second in, bytes per second inside.

HTB as a fluid: who may send how much in the next milliseconds. Deterministic, no packets, no clock.

It follows net/sched/sch_htb.c (6.x) where that decides about shares: tokens are times (so a changed rate keeps them),
a class lends while its own tokens and ceiling allow, a leaf asks the nearest class that may lend and nobody above it,
what is lent goes by `prio` and among equals by `quantum`, and everybody on the way is charged. A leaf within its own
rate or burst therefore sends whatever its parents say, as in the kernel.

Bytes, seconds, bytes per second. What it leaves out: the size of packets, and the time that packets take.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel

LONGEST_DEBT_S = 60.0
"""HTB forgets what a class owes beyond a minute (`mbuffer`)."""

NOTHING = 1e-6
"""Less than this many bytes are rounding."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """The numbers that a class is shaped by: bytes per second, and bytes of burst."""

    rate: float
    ceil: float
    burst: float
    cburst: float


class Htb:
    """One class; a leaf has `prio` and `quantum`, an inner class lends to those below it."""

    __slots__ = ("_ctokens_s", "_tokens_s", "ceiling", "path", "prio", "quantum", "sent", "shape", "spare")

    def __init__(
        self, shape: Shape, parent: Htb | None = None, *, prio: int = 0, quantum: float = 1.0
    ) -> None:
        """A class with full buckets. `path` is itself, its parent, and so on up to the root."""
        self.path: tuple[Htb, ...] = (self, *(parent.path if parent is not None else ()))
        self.prio = prio
        self.quantum = quantum
        self.shape = shape
        self.sent = 0.0
        self.spare = self.ceiling = 0.0
        self.fill()

    def fill(self) -> None:
        """Fill the buckets."""
        self._tokens_s = self.shape.burst / self.shape.rate
        self._ctokens_s = self.shape.cburst / self.shape.ceil

    def forgive(self) -> None:
        """Forget what it owes: what takes its place has not sent anything."""
        self._tokens_s, self._ctokens_s = max(self._tokens_s, 0.0), max(self._ctokens_s, 0.0)

    def begin(self, step_s: float) -> None:
        """Set what it may send in a step by its rate (`spare`) and by its ceiling; less than nothing is a debt."""
        shape = self.shape
        self.spare = (self._tokens_s + step_s) * shape.rate
        self.ceiling = (self._ctokens_s + step_s) * shape.ceil

    def end(self) -> None:
        """Keep what is left of a step, as much as the buckets hold."""
        shape = self.shape
        tokens_s = (self.spare if self.spare < shape.burst else shape.burst) / shape.rate
        ctokens_s = (self.ceiling if self.ceiling < shape.cburst else shape.cburst) / shape.ceil
        self._tokens_s = tokens_s if tokens_s > -LONGEST_DEBT_S else -LONGEST_DEBT_S
        self._ctokens_s = ctokens_s if ctokens_s > -LONGEST_DEBT_S else -LONGEST_DEBT_S


class Scheduler:
    """The classes of one root, and who shares what: leaves by who may lend to them, the lowest prio first."""

    def __init__(self, classes: Sequence[Htb], leaves: Sequence[Htb]) -> None:
        """`classes` are all, leaves and inner ones."""
        self._classes = tuple(classes)
        self._leaves = tuple(leaves)
        self._groups = tuple(_groups(leaves))

    def serve(self, waiting: Sequence[float], step_s: float) -> list[float]:
        """What each leaf sends in a step of the bytes that wait there."""
        for one in self._classes:
            one.begin(step_s)
        left = dict(zip(self._leaves, waiting, strict=True))
        for height, leaves in self._groups:
            if len(leaves) == 1:
                _lend_alone(leaves[0], height, left)
            else:
                _lend(leaves, height, left)
        for one in self._classes:
            one.end()
        return [before - left[leaf] for leaf, before in zip(self._leaves, waiting, strict=True)]


def _groups(leaves: Sequence[Htb]) -> Iterator[tuple[int, tuple[Htb, ...]]]:
    """Leaves that share what one class lends, in the order in which that is done."""
    for height in range(max((len(leaf.path) for leaf in leaves), default=0)):
        groups: dict[tuple[int, Htb], list[Htb]] = {}
        for leaf in leaves:
            if len(leaf.path) > height:
                groups.setdefault((leaf.prio, leaf.path[height]), []).append(leaf)
        for key in sorted(groups, key=lambda key: key[0]):
            yield height, tuple(groups[key])


def _lend_alone(leaf: Htb, height: int, left: dict[Htb, float]) -> None:
    amount = min(left[leaf], leaf.path[height].spare)
    if amount <= NOTHING:
        return
    amount = min(amount, _opening(leaf, height + 1))
    if amount > NOTHING:
        _charge(leaf, height, amount)
        left[leaf] -= amount


def _lend(leaves: Sequence[Htb], height: int, left: dict[Htb, float]) -> None:
    """Fill the leaves alike, by quantum, until each is empty or held by something on its way to the lender."""
    lender = leaves[0].path[height]
    group = leaves
    while min(lender.spare, lender.ceiling) > NOTHING:
        group = [leaf for leaf in group if left[leaf] > NOTHING and _opening(leaf, height) > NOTHING]
        if not group:
            return
        each = _each(group, height, left)
        for leaf in group:
            _charge(leaf, height, each * leaf.quantum)
            left[leaf] -= each * leaf.quantum


def _opening(leaf: Htb, height: int) -> float:
    """What the ceilings of the classes under a height let through."""
    return min([one.ceiling for one in leaf.path[:height]], default=math.inf)


def _each(group: Sequence[Htb], height: int, left: dict[Htb, float]) -> float:
    """How much for each unit of quantum all of them can get before something on some way is used up."""
    weights: dict[Htb, float] = {}
    for leaf in group:
        for one in leaf.path[: height + 1]:
            weights[one] = weights.get(one, 0.0) + leaf.quantum
    lender = group[0].path[height]
    bounds = [one.ceiling / weight for one, weight in weights.items()]
    bounds += [left[leaf] / leaf.quantum for leaf in group]
    return min(lender.spare / weights[lender], *bounds)


def _charge(leaf: Htb, height: int, sent: float) -> None:
    """Everybody pays by the ceiling; from the lender up also by the rate."""
    for place, one in enumerate(leaf.path):
        one.ceiling -= sent
        one.sent += sent
        if place >= height:
            one.spare -= sent


FRAME = 1518.0
GSO = 69_676.0
"""The largest GSO packet at an MTU of 1500, as HTB counts it; a queue that does not split them holds at least one."""

QUANTUM = 15_000.0
QUEUE_S = 0.020
INNER_BURST_S = 0.002
LEAST_INNER_BURST = L0_LEAF_BURST = 16.0 * 1024
LEAST_BPS = 8_000
MEGA = 1_000_000
_SOME = Shape(rate=1.0, ceil=1.0, burst=1.0, cburst=1.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A workload: its level, and its limit in bits per second."""

    name: str
    level: Level
    limit_bps: int | None = None


class Tree:
    """The classes of one unit. `leaves` in the order of the members, `limits` are the bytes that their queues take."""

    def __init__(self, *, total_bps: int, bands: PerLevel[Band], members: Sequence[Member]) -> None:
        """As the backend makes it: every level with its guarantee and ceiling, every leaf small."""
        self._members = members
        self.total = Htb(_SOME)
        self.levels: PerLevel[Htb] = PerLevel(*(Htb(_SOME, self.total) for _ in Level))
        self.leaves = [
            Htb(_SOME, self.levels[one.level], prio=one.level.value, quantum=QUANTUM) for one in members
        ]
        self.classes = [self.total, *self.levels, *self.leaves]
        self.limits: list[float] = []
        self.plan(total_bps=total_bps, bands=bands)
        for htb in self.classes:
            htb.fill()

    def plan(self, *, total_bps: int, bands: PerLevel[Band]) -> None:
        """Put other promises in force; every level has its own ceiling again, and what is in the buckets stays."""
        self._total = total_bps / 8
        self._planned = bands.map(lambda band: max(band.guarantee_bps, LEAST_BPS) / 8)
        ceils = bands.map(lambda band: max(band.ceiling_bps, LEAST_BPS) / 8)
        self._most = PerLevel(*(max(pair) for pair in zip(ceils, self._planned, strict=True)))
        self.total.shape = inner_shape(self._total, self._total)
        for one, rate, ceil in zip(self.levels, self._planned, self._most, strict=True):
            one.shape = inner_shape(rate, ceil)
        for leaf, member in zip(self.leaves, self._members, strict=True):
            leaf.shape = self._leaf_shape(member, bands)
        self.limits = [_leaf_queue_bytes(bands[one.level], one.limit_bps) for one in self._members]

    def _leaf_shape(self, member: Member, bands: PerLevel[Band]) -> Shape:
        level = member.level
        count = sum(one.level is level for one in self._members) + (level is Level.L1)
        guarantee_bps = max(bands[level].guarantee_bps, LEAST_BPS)
        ceiling_bps = max(bands[level].ceiling_bps, LEAST_BPS)
        most_bps = ceiling_bps if member.limit_bps is None else min(ceiling_bps, member.limit_bps)
        return leaf_shape(level, leaf_bps(level, guarantee_bps, count), most_bps)

    def lend(self, l0_ceiling_bps: int, room_bps: int | None = None) -> None:
        """Put in force what a lending backend moves: L0's ceiling, and the total with L0's rate where that is moved."""
        l1, l2 = self._planned.l1, self._planned.l2
        total, l0 = self._total, self._planned.l0
        if room_bps is not None and room_bps / 8 < total:
            total = max(room_bps / 8, l1 + l2)
            l0 = min(l0, max(total - l1 - l2, LEAST_BPS / 8))
        ceiling = min(max(l0_ceiling_bps / 8, l0), max(self._most.l0, l0))
        self.total.shape = inner_shape(total, total)
        self.levels.l0.shape = inner_shape(l0, ceiling)

    def share(self, total_bps: int, guarantees_bps: PerLevel[int], ceilings_bps: PerLevel[int]) -> None:
        """Put in force one uplink's part of a total that several share."""
        self.total.shape = inner_shape(total_bps / 8, total_bps / 8)
        for one, rate_bps, ceil_bps in zip(self.levels, guarantees_bps, ceilings_bps, strict=True):
            rate = max(rate_bps, LEAST_BPS) / 8
            one.shape = inner_shape(rate, max(ceil_bps / 8, rate))

    def police(self, ceilings_bps: PerLevel[int]) -> None:
        """Put in force what a backend that cannot lend does: a level has its ceiling and asks nobody."""
        for one, ceil_bps in zip(self.levels, ceilings_bps, strict=True):
            ceil = max(ceil_bps, LEAST_BPS) / 8
            one.shape = inner_shape(ceil, ceil)
            one.forgive()


def inner_shape(rate: float, ceil: float) -> Shape:
    """Total or level: bursts of 2 ms."""

    def burst(one: float) -> float:
        return max(one * INNER_BURST_S, LEAST_INNER_BURST)

    return Shape(rate=rate, ceil=ceil, burst=burst(rate), cburst=burst(ceil))


def leaf_shape(level: Level, rate_bps: int, ceil_bps: int) -> Shape:
    """A leaf: a burst of two frames (16 KiB in L0), and one by its ceiling."""
    ceil = ceil_bps / 8
    burst = L0_LEAF_BURST if level is Level.L0 else 2 * FRAME
    return Shape(
        rate=min(max(rate_bps / 8, 32.0), ceil), ceil=ceil, burst=burst, cburst=leaf_cburst(ceil_bps)
    )


def leaf_cburst(ceil_bps: int) -> float:
    """5 ms of the ceiling up to 100 Mbit/s, 1 ms above, within two frames, 64 KiB and 8 MiB."""
    ceil = ceil_bps / 8
    small = ceil_bps <= 100 * MEGA
    size = min(ceil * 0.005, 65536.0) if small else min(max(ceil * 0.001, 65536.0), 8.0 * 1024 * 1024)
    return max(size, 2 * FRAME)


def leaf_bps(level: Level, guarantee_bps: int, leaves: int) -> int:
    """The rate of each leaf, small enough that all of a level together are half of its guarantee."""
    if level is Level.L0:
        host_bps = min(max(guarantee_bps * 2 // 100, 2 * MEGA), guarantee_bps // 8)
        wanted_bps = min(max(guarantee_bps // 1024, 64_000), 5 * MEGA)
    else:
        host_bps, wanted_bps = 0, max(8_000, guarantee_bps // 8192)
    budget_bps = guarantee_bps // 2 - 2 * host_bps
    if wanted_bps * leaves > budget_bps:
        wanted_bps = budget_bps // (1 << max(leaves - 1, 0).bit_length())
    return wanted_bps


def queue_bytes(rate_bps: int) -> float:
    """20 ms of what a leaf can count on, at least a GSO packet and two from 50 Mbit/s on."""
    packets = 2 if rate_bps >= 50 * MEGA else 1
    return min(max(rate_bps / 8 * QUEUE_S, packets * GSO), 32.0 * 1024 * 1024)


def _leaf_queue_bytes(band: Band, limit_bps: int | None) -> float:
    """Mirror the tc backend: under a low ceiling the queue splits GSO packets and holds 20 ms, at least 3 frames."""
    ceiling_bytes = min(band.ceiling_bps, limit_bps or band.ceiling_bps) / 8 * QUEUE_S
    if ceiling_bytes < GSO:
        return max(ceiling_bytes, 3 * FRAME)
    return queue_bytes(_countable_bps(band, limit_bps))


def _countable_bps(band: Band, limit_bps: int | None) -> int:
    own_bps = band.guarantee_bps if band.enabled and band.guarantee_bps > 0 else band.ceiling_bps
    return own_bps if limit_bps is None else min(own_bps, limit_bps)
