"""A backend that writes to a `FakeKernel`, for testing the layers above backends.

It builds a tree per uplink and direction, a class per level and a leaf per pod, and passes the contract suite
(`netqos.testing.contract`). Tests can make it slow or unavailable, or disable borrowing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Hashable, Mapping
from dataclasses import dataclass
from typing import assert_never

from netqos.backend import Capabilities, FastPath, LeafCounters
from netqos.engine.reconcile import Step, diff, safe_order
from netqos.model.desired import DesiredState
from netqos.model.health import Finding, error
from netqos.model.ids import IfName, PodUid
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.plan import ApplyResult, Failure, ObservedState, Operation, Plan, Verb
from netqos.model.traffic import Unit, UnitSample
from netqos.testing.fakekernel import (
    FakeClass,
    FakeKernel,
    FakeMatch,
    FakeObject,
    Key,
    Refused,
    layout,
    level_key,
)

RANKS = {"root": 0, "level": 1, "leaf": 2, "match": 3}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Write:
    """An operation's payload. For a DELETE, `thing` is the existing object."""

    key: Key
    thing: FakeObject


class FakeBackend:
    """An in-memory backend. `delay_s` slows each operation; a non-empty `unavailable` is the reason it cannot run."""

    def __init__(
        self,
        kernel: FakeKernel | None = None,
        *,
        name: str = "fake",
        lends: bool = True,
        delay_s: float = 0.0,
        unavailable: str = "",
        monotonic: Callable[[], float] = lambda: 0.0,
    ) -> None:
        """Pass the same kernel to several backends to simulate restarts on one host."""
        self.kernel = kernel or FakeKernel()
        self.delay_s = delay_s
        self.unavailable = unavailable
        self.is_closed = False
        self._name = name
        self._lends = lends
        self._monotonic = monotonic
        self._seen_version: int | None = None

    @property
    def name(self) -> str:
        """The entry point's name."""
        return self._name

    async def probe(self) -> Capabilities:
        """Report support for both directions, unless `unavailable` is set."""
        findings: tuple[Finding, ...] = ()
        if self.unavailable:
            findings = (error("fake-unavailable", f"backend {self._name}", self.unavailable),)
        return Capabilities(
            available=not findings, enforces=frozenset(Direction), lends=self._lends, findings=findings
        )

    async def observe(self) -> ObservedState:
        """Return a copy of the kernel's objects."""
        await self._wait()
        self._seen_version = self.kernel.version
        return ObservedState(ours=_copy(self.kernel.things), foreign=dict(self.kernel.foreign))

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        """Diff the objects by key and order the operations so that the kernel accepts them."""
        existing: Mapping[Key, FakeObject] = observed.ours  # type: ignore[assignment] # made by observe
        target = dict(layout(desired, observed.foreign))
        if not desired.complete:
            existing = {key: thing for key, thing in existing.items() if key in target}
        difference = diff(target, existing, same=self._is_same)
        steps = [
            *(_step(Verb.CREATE, key, new) for key, new in difference.creates.items()),
            *(_step(Verb.CHANGE, key, change.new, change.old) for key, change in difference.changes.items()),
            *(_step(Verb.DELETE, key, old) for key, old in difference.deletes.items()),
        ]
        operations = safe_order(steps)
        return Plan(
            backend=self._name,
            operations=operations,
            disturbs_loop=any(_write(operation).key[0] in {"root", "level"} for operation in operations),
            findings=tuple(
                error("fake-foreign", device, f"has the foreign qdisc {qdisc} and is not shaped")
                for device, qdisc in observed.foreign.items()
                if any(uplink.name == device for uplink in desired.uplinks)
            ),
        )

    async def apply(self, plan: Plan) -> ApplyResult:
        """Run every operation. The kernel itself rejects those that depend on a failed one."""
        failures = []
        for operation in plan.operations:
            await self._wait()
            try:
                self._execute(operation)
            except Refused as problem:
                failures.append(Failure(operation=operation, code=problem.code, message=str(problem)))
        self._seen_version = None if failures else self.kernel.version
        return ApplyResult(applied=len(plan.operations) - len(failures), failures=tuple(failures))

    async def is_untouched(self) -> bool:
        """Return whether the kernel is unchanged since the last observe or apply."""
        return self._seen_version == self.kernel.version

    def fast_path(self) -> FastPath | None:
        """Return a fast path for the existing trees, or None if there are none."""
        units = tuple(
            Unit(Direction(key[2]), IfName(key[1])) for key in self.kernel.things if key[0] == "root"
        )
        return FakeFastPath(self, units, lends=self._lends, monotonic=self._monotonic) if units else None

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Return no counters; the fake has none."""
        return {}

    async def close(self) -> None:
        """Mark the backend closed and leave its objects in place."""
        self.is_closed = True

    def adjust(self, key: Key, thing: FakeClass) -> None:
        """Apply a fast-path write without counting it as drift."""
        was_untouched = self._seen_version == self.kernel.version
        self.kernel.change(key, thing)
        if was_untouched:
            self._seen_version = self.kernel.version

    async def _wait(self) -> None:
        if self.delay_s:
            await asyncio.sleep(self.delay_s)

    def _execute(self, operation: Operation) -> None:
        write = _write(operation)
        match operation.verb:
            case Verb.CREATE:
                self.kernel.create(write.key, write.thing)
            case Verb.CHANGE:
                self.kernel.change(write.key, write.thing)
            case Verb.DELETE:
                self.kernel.delete(write.key)
            case _:
                assert_never(operation.verb)

    def _is_same(self, target: FakeObject, existing: FakeObject) -> bool:
        """Compare two objects, accepting a level ceiling that the loop adjusted within its bounds."""
        if target == existing or not isinstance(target, FakeClass) or not isinstance(existing, FakeClass):
            return target == existing
        is_level = target.parent is not None and target.parent[0] == "root"
        same_guarantee = (target.parent, target.guarantee_bps) == (existing.parent, existing.guarantee_bps)
        return (
            is_level and same_guarantee and target.guarantee_bps <= existing.ceiling_bps <= target.ceiling_bps
        )


class FakeFastPath:
    """The fast path of a `FakeBackend`. Set `kernel.level_bytes` and `kernel.backlogged` to simulate traffic."""

    def __init__(
        self, backend: FakeBackend, units: tuple[Unit, ...], *, lends: bool, monotonic: Callable[[], float]
    ) -> None:
        """Create a handle that is valid while the roots of `units` exist."""
        self.is_closed = False
        self._backend = backend
        self._units = units
        self._lends = lends
        self._monotonic = monotonic

    @property
    def units(self) -> tuple[Unit, ...]:
        """The shaping points that existed when the handle was created."""
        return self._units

    @property
    def lends(self) -> bool:
        """The backend's `lends` setting."""
        return self._lends

    def pace_s(self, unit: Unit) -> float:
        """Return 0, so that the loop uses its own interval."""
        del unit
        return 0.0

    def sample(self, units: Collection[Unit] | None = None) -> tuple[UnitSample, ...]:
        """Read the current counters."""
        kernel = self._backend.kernel
        now_s = self._monotonic()
        for unit in self._units:
            kernel.require(("root", unit.device, unit.direction.value))
        return tuple(
            UnitSample(
                unit=unit,
                taken_at_s=now_s,
                level_bytes=kernel.level_bytes.get(unit, PerLevel(0, 0, 0)),
                backlogged=unit in kernel.backlogged,
            )
            for unit in (self._units if units is None else units)
        )

    def current_ceilings(self, unit: Unit) -> PerLevel[int] | None:
        """Return the ceilings of the level classes."""
        return PerLevel(*(self._class(unit, level).ceiling_bps for level in Level))

    def current_room(self, unit: Unit) -> int | None:
        """Return None; the fake never adjusts a total."""
        del unit
        return None

    def adjust(
        self,
        unit: Unit,
        ceilings_bps: PerLevel[int],
        *,
        room_bps: int | None = None,
        guarantees_bps: PerLevel[int] | None = None,
    ) -> int:
        """Write the ceilings that differ and return their number. With `lends`, only L0 is adjusted."""
        del room_bps, guarantees_bps
        writes = 0
        for level in (Level.L0,) if self._lends else tuple(Level):
            old = self._class(unit, level)
            if old.ceiling_bps != ceilings_bps[level]:
                new = FakeClass(
                    parent=old.parent, guarantee_bps=old.guarantee_bps, ceiling_bps=ceilings_bps[level]
                )
                self._backend.adjust(level_key(unit.device, unit.direction, level), new)
                writes += 1
        return writes

    def close(self) -> None:
        """Mark the handle closed and leave the ceilings in place."""
        self.is_closed = True

    def _class(self, unit: Unit, level: Level) -> FakeClass:
        return self._backend.kernel.require(level_key(unit.device, unit.direction, level))


def _copy(things: Mapping[Key, FakeObject]) -> dict[Hashable, object]:
    return {key: thing for key, thing in things.items()}  # noqa: C416 - dict() keeps the narrower type


def _step(verb: Verb, key: Key, new: FakeObject, old: FakeObject | None = None) -> Step[Operation]:
    widens = isinstance(new, FakeMatch) or (
        isinstance(old, FakeClass) and isinstance(new, FakeClass) and new.ceiling_bps > old.ceiling_bps
    )
    detail = f"{old} -> {new}" if old is not None else str(new)
    operation = Operation(verb=verb, subject=" ".join(key), detail=detail, payload=_Write(key=key, thing=new))
    return Step(verb=verb, rank=RANKS[key[0]], widens=widens, what=operation)


def _write(operation: Operation) -> _Write:
    assert isinstance(operation.payload, _Write)
    return operation.payload
