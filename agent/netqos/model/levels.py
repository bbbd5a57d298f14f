"""Priority levels, traffic directions, and containers with one value for each."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

T = TypeVar("T")
U = TypeVar("U")


class Level(enum.Enum):
    """A priority level; L0 is the highest. The value is the number written to the pods file."""

    L0 = 0
    L1 = 1
    L2 = 2

    __hash__ = object.__hash__  # members are singletons, and Enum's own hash is slower

    @classmethod
    def parse(cls, text: str) -> Level | None:
        """Parse `l0`, `L1` and so on, ignoring case. Return None for any other text."""
        return cls.__members__.get(text.upper())


class Direction(enum.Enum):
    """A traffic direction as seen from the pod or node: TX is egress, RX is ingress."""

    TX = "tx"
    RX = "rx"

    __hash__ = object.__hash__

    @property
    def pod_word(self) -> str:
        """The name used in annotations: `egress` or `ingress`."""
        return "egress" if self is Direction.TX else "ingress"


@dataclass(frozen=True, slots=True)
class PerLevel(Generic[T]):
    """One value for each level, in the order L0, L1, L2."""

    l0: T
    l1: T
    l2: T

    def __getitem__(self, level: Level) -> T:
        if level is Level.L0:
            return self.l0
        return self.l1 if level is Level.L1 else self.l2

    def __iter__(self) -> Iterator[T]:
        return iter((self.l0, self.l1, self.l2))

    def map(self, function: Callable[[T], U]) -> PerLevel[U]:
        """Apply `function` to each level's value."""
        return PerLevel(function(self.l0), function(self.l1), function(self.l2))


@dataclass(frozen=True, slots=True, kw_only=True)
class PerDirection(Generic[T]):
    """One value for each direction."""

    tx: T
    rx: T

    def __getitem__(self, direction: Direction) -> T:
        return self.tx if direction is Direction.TX else self.rx

    def map(self, function: Callable[[T], U]) -> PerDirection[U]:
        """Apply `function` to each direction's value."""
        return PerDirection(tx=function(self.tx), rx=function(self.rx))


DEFAULT_CLASSES: Mapping[str, Level] = {
    "SYSTEM": Level.L0,
    "LSE": Level.L1,
    "LSR": Level.L1,
    "LS": Level.L1,
    "BE": Level.L2,
}
"""The level for each value of the label `koordinator.sh/qosClass`."""
