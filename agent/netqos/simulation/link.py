"""Run the real control step over simulated units in virtual time.

A unit consists of traffic sources, tail-drop queues and an HTB tree (`netqos.simulation.htb`), and provides the
counters that a sampler would read. It advances in steps of 2 ms, the burst time of a level. Faults such as late
ticks and counter resets are passed in as data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, repeat

from netqos.engine.control.rounds import Steering, decide
from netqos.engine.control.state import LoopPolicy, UnitState, initial_state, tick_interval_s
from netqos.model.levels import PerLevel
from netqos.model.traffic import Decision, Unit, UnitSample
from netqos.settings.values import LoopSettings
from netqos.simulation.flows import Demand, Source, source
from netqos.simulation.htb import GSO, Member, Scheduler, Tree

STEP_S = 0.002
GROWTH = 4.0
"""A greedy source queues this many steps' worth: enough to fill a link quickly, with little left when it stops."""

MIN_BACKLOG_BYTES = 100.0
"""A backlog below this many bytes is rounding error, not a packet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Traffic:
    """A unit's workloads, and their demands by workload name.

    `beside_bps` is host traffic that bypasses the unit, or None if all traffic passes through it.
    """

    members: tuple[Member, ...]
    demands: Mapping[str, tuple[Demand, ...]] = field(default_factory=dict)
    beside_bps: int | None = None


class _Queue:
    """A leaf's queue. It tracks each source's queued bytes and serves them proportionally."""

    __slots__ = ("_sent", "limit", "lost", "offered", "sources", "waiting")

    def __init__(self, sources: Sequence[Source], limit: float) -> None:
        self.sources = sources
        self.limit = limit
        self.waiting = [0.0] * len(sources)
        self.offered = self.lost = 0.0
        self._sent = 0.0

    def enqueue(self, now_s: float, step_s: float) -> list[float]:
        """Enqueue the sources' offers. The limit is enforced after sending, as both happen within one step."""
        room = max(0.0, min(self.limit, GSO) + GROWTH * self._sent - sum(self.waiting))
        offers = [
            sender.offer(now_s, step_s, queued=queued, room=room)
            for sender, queued in zip(self.sources, self.waiting, strict=True)
        ]
        self.waiting = [queued + offer for queued, offer in zip(self.waiting, offers, strict=True)]
        return offers

    def dequeue(self, now_s: float, step_s: float, sent: float, offers: Sequence[float]) -> None:
        """Dequeue the sent bytes and enforce the limit: elastic sources withhold data first, then the others lose
        it.
        """
        before = sum(self.waiting)
        share = sent / before if before > 0 else 0.0
        dequeued = [queued * share for queued in self.waiting]
        self.waiting = [queued - amount for queued, amount in zip(self.waiting, dequeued, strict=True)]
        lost = [0.0] * len(offers)
        if before - sent > self.limit:
            self._withhold(before - sent - self.limit)
            lost = self._drop(sum(self.waiting) - self.limit, offers)
        for sender, own_sent, own_lost in zip(self.sources, dequeued, lost, strict=True):
            sender.told(now_s, step_s, sent=own_sent, lost=own_lost)
        self.offered += sum(offers)
        self._sent = sent

    def _withhold(self, excess: float) -> None:
        for index, sender in enumerate(self.sources):
            if excess > 0 and sender.is_elastic:
                withheld = min(excess, self.waiting[index])
                self.waiting[index] -= withheld
                self.offered -= withheld
                excess -= withheld

    def _drop(self, excess: float, offers: Sequence[float]) -> list[float]:
        """Drop the excess in proportion to the offers, and return each source's loss."""
        lossy = [
            0.0 if sender.is_elastic else offer for sender, offer in zip(self.sources, offers, strict=True)
        ]
        all_lossy = sum(lossy)
        lost = [0.0] * len(lossy)
        if excess > 0 and all_lossy > 0:
            lost = [
                min(excess * amount / all_lossy, queued)
                for amount, queued in zip(lossy, self.waiting, strict=True)
            ]
            self.waiting = [queued - amount for queued, amount in zip(self.waiting, lost, strict=True)]
            self.lost += sum(lost)
        return lost


class FluidUnit:
    """A simulated unit with its traffic."""

    def __init__(self, unit: Unit, policy: LoopPolicy, traffic: Traffic, *, step_s: float = STEP_S) -> None:
        """Build the tree from `policy`, with empty queues and the configured ceilings."""
        self.unit = unit
        self.now_s = 0.0
        self.traffic = traffic
        self._policy = policy
        self._step_s = step_s
        self._steps = 0
        self._host_bytes = 0.0
        self.tree = Tree(total_bps=policy.total_bps, bands=policy.bands, members=traffic.members)
        self._scheduler = Scheduler(self.tree.classes, self.tree.leaves)
        self._queues = [
            _Queue([source(demand) for demand in traffic.demands.get(member.name, ())], limit)
            for member, limit in zip(traffic.members, self.tree.limits, strict=True)
        ]

    def run_until(self, end_s: float) -> None:
        """Advance the simulation to `end_s`."""
        while self.now_s < end_s - self._step_s / 2:
            self._step(self.now_s, self._step_s)
            self._steps += 1
            self.now_s = self._steps * self._step_s

    def _step(self, now_s: float, step_s: float) -> None:
        offers = [queue.enqueue(now_s, step_s) for queue in self._queues]
        waiting = [sum(queue.waiting) for queue in self._queues]
        sent = self._scheduler.serve(waiting, step_s)
        for queue, amount, offered in zip(self._queues, sent, offers, strict=True):
            if offered or amount:
                queue.dequeue(now_s, step_s, amount, offered)
        self._host_bytes += (self.traffic.beside_bps or 0) / 8 * step_s

    @property
    def sent(self) -> PerLevel[float]:
        """The bytes that each level has sent since the start."""
        return self.tree.levels.map(lambda htb: htb.sent)

    @property
    def sent_by_member(self) -> list[float]:
        """The bytes that each workload has sent since the start."""
        return [leaf.sent for leaf in self.tree.leaves]

    @property
    def lost_by_member(self) -> list[float]:
        """The bytes dropped from each workload's queue."""
        return [queue.lost for queue in self._queues]

    @property
    def lost(self) -> float:
        """The bytes dropped from all queues."""
        return sum(self.lost_by_member)

    @property
    def waiting(self) -> PerLevel[float]:
        """The bytes queued in each level."""
        queued_bytes = [0.0, 0.0, 0.0]
        for member, queue in zip(self.traffic.members, self._queues, strict=True):
            queued_bytes[member.level.value] += sum(queue.waiting)
        return PerLevel(*queued_bytes)

    def sample(self, *, tells_levels: bool = False) -> UnitSample:
        """Read the counters. With `tells_levels`, report the backlog per level, as some backends can."""
        waiting = self.waiting
        offered = sum(queue.offered for queue in self._queues)
        has_host_traffic = self.traffic.beside_bps is not None
        return UnitSample(
            unit=self.unit,
            taken_at_s=self.now_s,
            level_bytes=self.sent.map(int),
            backlogged=sum(waiting) > MIN_BACKLOG_BYTES,
            level_backlogged=waiting.map(lambda amount: amount > MIN_BACKLOG_BYTES) if tells_levels else None,
            device_bytes=int(offered + self._host_bytes) if has_host_traffic else None,
            offered_bytes=int(offered) if has_host_traffic else None,
        )

    def plan(self, policy: LoopPolicy) -> None:
        """Apply a new policy as a reconcile does, keeping the queued data."""
        self._policy = policy
        self.tree.plan(total_bps=policy.total_bps, bands=policy.bands)
        for queue, limit in zip(self._queues, self.tree.limits, strict=True):
            queue.limit = limit

    def apply(self, decision: Decision) -> None:
        """Apply a decision as the unit's backend would."""
        if decision.guarantees_bps is not None and decision.room_bps is not None:
            self.tree.share(decision.room_bps, decision.guarantees_bps, decision.ceilings_bps)
        elif self._policy.lends:
            self.tree.lend(decision.ceilings_bps.l0, decision.room_bps)
        else:
            self.tree.police(decision.ceilings_bps)


@dataclass(frozen=True, slots=True, kw_only=True)
class TickFault:
    """The faults of one tick: lateness, a lost sample, a clock jump or a counter reset."""

    late_s: float = 0.0
    is_lost: bool = False
    jump_s: float = 0.0
    resets: bool = False


NO_FAULT = TickFault()


@dataclass(frozen=True, slots=True, kw_only=True)
class Tick:
    """The samples and decisions of one tick."""

    at_s: float
    samples: tuple[UnitSample, ...]
    decisions: tuple[Decision, ...]


@dataclass(slots=True)
class _Reader:
    """Reads counters as a sampler does, subject to counter resets and clock jumps."""

    clock_s: float = 0.0
    bases: dict[Unit, UnitSample] = field(default_factory=dict)

    def read(self, unit: FluidUnit, *, tells_levels: bool) -> UnitSample:
        sample = unit.sample(tells_levels=tells_levels)
        base = self.bases.get(unit.unit)
        counted = [
            now - (0 if base is None else before)
            for now, before in zip(
                sample.level_bytes, base.level_bytes if base else sample.level_bytes, strict=True
            )
        ]
        return replace(
            sample,
            taken_at_s=sample.taken_at_s + self.clock_s,
            level_bytes=type(sample.level_bytes)(*counted),
        )

    def reset(self, unit: FluidUnit) -> None:
        self.bases[unit.unit] = unit.sample()


class FluidLoop:
    """The control loop over simulated units."""

    def __init__(
        self,
        units: Sequence[FluidUnit],
        policies: Mapping[Unit, LoopPolicy],
        loop: LoopSettings | None = None,
        *,
        states: Mapping[Unit, UnitState] | None = None,
        mishaps: Iterable[TickFault] = (),
        tells_levels: bool = False,
    ) -> None:
        """Create a loop that starts from `states`, with `mishaps` applied to its first ticks.

        The `policies` attribute may be replaced between ticks.
        """
        self.units = units
        self.policies = policies
        self._loop = loop or LoopSettings()
        begin = {unit.unit: (states or {}).get(unit.unit, initial_state()) for unit in units}
        self.steering = Steering(states=begin)
        self._mishaps: Iterator[TickFault] = chain(mishaps, repeat(NO_FAULT))
        self._reports_level_backlog = tells_levels
        self._reader = _Reader()

    def ticks(
        self, end_s: float, *, between: Callable[[float], None] = lambda _now_s: None
    ) -> Iterator[Tick]:
        """Yield the ticks up to `end_s`. `between` is called with the time before each tick and may change the
        setup.
        """
        while self.units[0].now_s < end_s:
            mishap = next(self._mishaps)
            states = self.steering.states.values()
            interval_s = min(tick_interval_s(state, self._loop) for state in states)
            due_s = min(self.units[0].now_s + interval_s + mishap.late_s, end_s)
            began_s = self.units[0].now_s
            for unit in self.units:
                unit.run_until(due_s)
            if self.units[0].now_s == began_s:
                return  # Less than one step remains.
            self._reader.clock_s += mishap.jump_s
            if mishap.resets:
                for unit in self.units:
                    self._reader.reset(unit)
            between(due_s)
            if not mishap.is_lost:
                yield self._tick()

    def _tick(self) -> Tick:
        samples = tuple(
            self._reader.read(unit, tells_levels=self._reports_level_backlog) for unit in self.units
        )
        self.steering, decisions = decide(self.steering, samples, self.policies)
        by_unit = {unit.unit: unit for unit in self.units}
        for decision in decisions:
            if decision.changed:
                by_unit[decision.unit].apply(decision)
        return Tick(at_s=self.units[0].now_s, samples=samples, decisions=tuple(decisions))
