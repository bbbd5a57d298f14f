"""Cheaper forms of what the fast loop does at every tick: making values, and choosing between two numbers.

A frozen dataclass sets each field through a call of `object.__setattr__`, and a tick sets a hundred (decision 0029).
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import ParamSpec, TypeVar, cast, dataclass_transform

T = TypeVar("T")
P = ParamSpec("P")
N = TypeVar("N", int, float)


@dataclass_transform(frozen_default=True)
def fleeting(*, kw_only: bool = False, eq: bool = True) -> Callable[[type[T]], type[T]]:
    """As `dataclass(frozen=True, slots=True)`, but an assignment to a field is refused by mypy alone."""
    return dataclass(slots=True, kw_only=kw_only, eq=eq, unsafe_hash=eq)


def maker(kind: Callable[P, T]) -> Callable[P, T]:
    """A function that makes what a `fleeting` class with plain defaults makes, written as `dataclasses` writes its own.

    Keywords to a class go through a dict and two calls in C; those to a function go straight into its frame.
    """
    fields = inspect.signature(kind).parameters
    defaults = {name: one.default for name, one in fields.items() if one.default is not one.empty}
    head = ", ".join(f"{name}={name}" if name in defaults else name for name in fields)
    body = "".join(f"_made.{name} = {name}; " for name in fields)
    scope = {**defaults, "_new": object.__new__, "_kind": kind}
    exec(f"def make(*, {head}): _made = _new(_kind); {body}return _made", scope)  # noqa: S102 names of fields
    return cast("Callable[P, T]", scope["make"])


def lesser(one: N, other: N) -> N:
    """`min` of two, which itself goes by a tuple, a parser of keywords and an iterator."""
    return one if one < other else other


def greater(one: N, other: N) -> N:
    """`max` of two, likewise."""
    return one if one > other else other
