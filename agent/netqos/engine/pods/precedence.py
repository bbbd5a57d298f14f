"""Pick the first valid input from an ordered list, and record a verdict on each for `explain`."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Generic, TypeVar

from netqos.model.composed import Choice

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class RankedInput(Generic[T]):
    """One input in a precedence list. `value` is its display text. If `result` is None, `reason` gives the error."""

    source: str
    value: str
    result: T | None
    reason: str = ""
    is_last_good: bool = False


def choose(lines: Iterable[RankedInput[T] | Choice]) -> tuple[RankedInput[T] | None, tuple[Choice, ...]]:
    """Return the first input with a result, and a verdict on every input. A `Choice` is recorded as it is."""
    winner: RankedInput[T] | None = None
    choices: list[Choice] = []
    for line in lines:
        if isinstance(line, Choice):
            choices.append(line)
            continue
        choices.append(_choice(line, is_shadowed=winner is not None))
        if winner is None and line.result is not None:
            winner = line
    return winner, tuple(choices)


@lru_cache(maxsize=256)
def absent(source: str) -> Choice:
    """Return the verdict for an input that is not set."""
    return Choice(source=source, value="", verdict="absent")


def _choice(line: RankedInput[T], *, is_shadowed: bool) -> Choice:
    if line.result is None or line.is_last_good:
        return Choice(source=line.source, value=line.value, verdict="rejected", reason=line.reason)
    verdict = "shadowed" if is_shadowed else "used"
    return Choice(source=line.source, value=line.value, verdict=verdict, reason=line.reason)
