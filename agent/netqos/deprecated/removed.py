"""Trivial forms of released names whose mechanisms no longer exist. The product does not use them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from netqos.engine.node.bands import MINIMUM_PERCENT
from netqos.engine.pods.limits import Delegation

T = TypeVar("T")

lesser = min
greater = max


def fleeting(*, kw_only: bool = False, eq: bool = True) -> Callable[[type[T]], type[T]]:
    """Return a decorator that makes a dataclass with slots."""
    return dataclass(slots=True, kw_only=kw_only, eq=eq, unsafe_hash=eq)


def maker(kind: T) -> T:
    """Return the class itself."""
    return kind


def keep_heap_small() -> None:
    """Do nothing: the C library's heap is no longer tuned."""


def give_back() -> None:
    """Do nothing: the C library's heap is no longer trimmed."""


LEFT_TO_L0_PERCENT = MINIMUM_PERCENT

SWITCHED_OFF = Delegation(is_switched_off=True)

ANSWER_S = 1.0
