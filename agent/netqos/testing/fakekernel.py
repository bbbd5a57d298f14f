"""An in-memory model of a kernel datapath: a class tree, and matches that map packets to its leaves.

Like a kernel, it rejects a child without a parent, a duplicate key and deletion of an object in use. It also rejects
a level whose ceiling exceeds its root's, which exposes wrongly ordered plans. Tests can inject failures and drift.
`layout` converts a desired state to the model's objects.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from netqos.errors import Retryable
from netqos.model.desired import DesiredDirection, DesiredPod, DesiredState, DesiredUplink
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Unit

Key = tuple[str, ...]
"""`(kind, ...)`: root, level, leaf or match, followed by the fields that identify the object."""

UNLIMITED_BPS = 10**15


@dataclass(frozen=True, slots=True, kw_only=True)
class FakeClass:
    """A root, level or leaf: rates in bits per second. A root has no parent."""

    parent: Key | None
    guarantee_bps: int
    ceiling_bps: int


@dataclass(frozen=True, slots=True, kw_only=True)
class FakeMatch:
    """Maps the packets of these addresses or this cgroup to a leaf."""

    leaf: Key
    addresses: tuple[str, ...]
    cgroup: str | None


FakeObject = FakeClass | FakeMatch


class Refused(Exception):
    """A request that the fake kernel rejected. `code` is an errno name."""

    def __init__(self, code: str, message: str) -> None:
        """Store the errno name beside the message."""
        super().__init__(message)
        self.code = code


class FakeKernel:
    """All objects on one host. `foreign` maps a device to the foreign qdisc on it."""

    def __init__(self, *, foreign: dict[str, str] | None = None) -> None:
        """Start with no managed objects."""
        self.things: dict[Key, FakeObject] = {}
        self.foreign = dict(foreign or {})
        self.level_bytes: dict[Unit, PerLevel[int]] = {}
        self.backlogged: set[Unit] = set()
        self.version = 0
        self.writes = 0
        self._failures: list[str] = []

    def fail_next(self, times: int, code: str = "EBUSY") -> None:
        """Reject the next `times` writes."""
        self._failures += [code] * times

    def behind_your_back(self) -> Key:
        """Simulate drift by deleting the newest object, which nothing depends on, and return its key."""
        key = next(reversed(self.things))
        del self.things[key]
        self.version += 1
        return key

    def create(self, key: Key, thing: FakeObject) -> None:
        """Add an object whose parent exists."""
        self._raise_injected_failure()
        if key in self.things:
            raise Refused("EEXIST", f"{key} already exists")
        self._check(thing)
        self._store(key, thing)

    def change(self, key: Key, thing: FakeObject) -> None:
        """Replace an object's values; a class cannot move to another parent."""
        self._raise_injected_failure()
        old = self.things.get(key)
        if old is None:
            raise Refused("ENOENT", f"{key} does not exist")
        if isinstance(old, FakeClass) and isinstance(thing, FakeClass) and old.parent != thing.parent:
            raise Refused("EINVAL", f"{key} cannot move from {old.parent} to {thing.parent}")
        self._check(thing)
        if isinstance(thing, FakeClass):
            self._check_children(key, thing)
        self._store(key, thing)

    def delete(self, key: Key) -> None:
        """Remove an unused object."""
        self._raise_injected_failure()
        if key not in self.things:
            raise Refused("ENOENT", f"{key} does not exist")
        users = [other for other, thing in self.things.items() if key in _dependencies(thing)]
        if users:
            raise Refused("EBUSY", f"{key} is used by {users[0]}")
        del self.things[key]
        self._record_write()

    def require(self, key: Key) -> FakeClass:
        """Return a class, or raise `Retryable` if it does not exist."""
        thing = self.things.get(key)
        if not isinstance(thing, FakeClass):
            raise Retryable("is gone", subject=" ".join(key))
        return thing

    def _raise_injected_failure(self) -> None:
        if self._failures:
            raise Refused(self._failures.pop(0), "injected failure")

    def _check(self, thing: FakeObject) -> None:
        for used in _dependencies(thing):
            if used not in self.things:
                raise Refused("ENOENT", f"{used} does not exist")
        if isinstance(thing, FakeClass) and thing.parent is not None:
            parent = self.require(thing.parent)
            if parent.parent is None and thing.ceiling_bps > parent.ceiling_bps:
                raise Refused("EINVAL", f"{thing.ceiling_bps} bit/s exceeds the root's {parent.ceiling_bps}")

    def _check_children(self, key: Key, thing: FakeClass) -> None:
        if thing.parent is not None:
            return
        for other, child in self.things.items():
            if isinstance(child, FakeClass) and child.parent == key and child.ceiling_bps > thing.ceiling_bps:
                raise Refused(
                    "EINVAL", f"{other} has {child.ceiling_bps} bit/s, more than {thing.ceiling_bps}"
                )

    def _store(self, key: Key, thing: FakeObject) -> None:
        self.things[key] = thing
        self._record_write()

    def _record_write(self) -> None:
        self.version += 1
        self.writes += 1


def _dependencies(thing: FakeObject) -> Iterable[Key]:
    if isinstance(thing, FakeMatch):
        return (thing.leaf,)
    return () if thing.parent is None else (thing.parent,)


def layout(desired: DesiredState, foreign: Mapping[str, str]) -> Iterator[tuple[Key, FakeObject]]:
    """Yield the objects that a desired state needs, parents first."""
    if desired.is_idle:
        return
    for uplink in desired.uplinks:
        if uplink.name not in foreign:
            for direction in Direction:
                yield from _tree(desired, uplink, direction)


def _tree(
    desired: DesiredState, uplink: DesiredUplink, direction: Direction
) -> Iterator[tuple[Key, FakeObject]]:
    shaped = desired.directions[direction]
    total_bps = uplink.total_bps[direction] or UNLIMITED_BPS
    root: Key = ("root", uplink.name, direction.value)
    yield root, FakeClass(parent=None, guarantee_bps=0, ceiling_bps=total_bps)
    for level in Level:
        yield level_key(uplink.name, direction, level), _level(shaped, level, root, total_bps)
    for pod in desired.pods:
        yield from _leaf(pod, uplink, direction)


def _level(shaped: DesiredDirection, level: Level, root: Key, total_bps: int) -> FakeClass:
    band = shaped.levels[level] if shaped.levels is not None else None
    return FakeClass(
        parent=root,
        guarantee_bps=min(band.guarantee_bps, total_bps) if band else 0,
        ceiling_bps=min(band.ceiling_bps, total_bps) if band else total_bps,
    )


def _leaf(pod: DesiredPod, uplink: DesiredUplink, direction: Direction) -> Iterator[tuple[Key, FakeObject]]:
    leaf: Key = ("leaf", uplink.name, direction.value, pod.level.name, pod.uid)
    level = level_key(uplink.name, direction, pod.level)
    limit_bps = pod.limits_bps[direction] or UNLIMITED_BPS
    yield leaf, FakeClass(parent=level, guarantee_bps=0, ceiling_bps=limit_bps)
    match: Key = ("match", uplink.name, direction.value, pod.uid)
    yield match, FakeMatch(leaf=leaf, addresses=pod.addresses, cgroup=pod.cgroup)


def level_key(device: str, direction: Direction, level: Level) -> Key:
    """Return the key of a level's class."""
    return ("level", device, direction.value, level.name)
