"""Cheaper forms of what the fast loop does at every tick: making values, and choosing between two numbers.

A frozen dataclass sets each field through a call of `object.__setattr__`, and a tick sets a hundred (decision 0029).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar, dataclass_transform

T = TypeVar("T")
N = TypeVar("N", int, float)


@dataclass_transform(frozen_default=True)
def fleeting(*, kw_only: bool = False, eq: bool = True) -> Callable[[type[T]], type[T]]:
    """As `dataclass(frozen=True, slots=True)`, but an assignment to a field is refused by mypy alone."""
    return dataclass(slots=True, kw_only=kw_only, eq=eq, unsafe_hash=eq)


def lesser(one: N, other: N) -> N:
    """`min` of two, which itself goes by a tuple, a parser of keywords and an iterator."""
    return one if one < other else other


def greater(one: N, other: N) -> N:
    """`max` of two, likewise."""
    return one if one > other else other
