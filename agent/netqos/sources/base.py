"""What a source of inputs gives: whole snapshots, the newest only, each with whether it may be trusted.

Cells: the latest value of one thing, written by one task and read by many.

Tasks pass the newest value, never a queue that grows. A reader that was away misses what is outdated anyway.

One beat for all that the event loop does without an event: being woken costs more than most of those looks.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from netqos.model.health import Finding
from netqos.model.inputs import SourceState

BEAT_S = 0.3
"""Within a second drift is to be repaired, a cgroup that was made anew known, and what changed remembered."""


def until_beat_s(now_s: float) -> float:
    """Seconds from a monotonic time until the next beat: more than 0, at most `BEAT_S`."""
    return BEAT_S - now_s % BEAT_S


T = TypeVar("T")


class Wake:
    """Says "look again" to one waiting task; many calls before it looks count as one.

    `is_set`: whether the task, once it waits, is woken at once. Time running out is the usual end of a wait, so it is
    no cancellation.
    """

    def __init__(self) -> None:
        """Start with nothing to look at."""
        self.is_set = False
        self._is_over = asyncio.Event()

    def set(self) -> None:
        """Wake the waiting task, or the next one that waits."""
        self.is_set = True
        self._is_over.set()

    def clear(self) -> None:
        """Forget what was said: the task is about to look."""
        self.is_set = False
        self._is_over.clear()

    async def wait(self, timeout_s: float) -> bool:
        """Return True when woken, False after `timeout_s` seconds."""
        timer = asyncio.get_running_loop().call_later(timeout_s, self._is_over.set)
        try:
            await self._is_over.wait()
        finally:
            timer.cancel()
        was_set = self.is_set
        self.clear()
        return was_set


class Cell(Generic[T]):
    """The latest value of one thing; setting a different value wakes the task that depends on it."""

    def __init__(self, value: T, *, wake: Wake) -> None:
        """Start with `value`; `wake` belongs to the reader that must look again."""
        self._value = value
        self._wake = wake

    @property
    def value(self) -> T:
        """The latest value."""
        return self._value

    def set(self, value: T) -> bool:
        """Keep `value`; True, and the reader is woken, when it differs from the one before."""
        if value is self._value or value == self._value:
            return False
        self._value = value
        self._wake.set()
        return True


T_co = TypeVar("T_co", covariant=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot(Generic[T_co]):
    """Everything that a source says at one moment. `findings` are about the source itself, and live as it says."""

    value: T_co
    state: SourceState
    findings: tuple[Finding, ...] = ()


class Source(Protocol[T_co]):
    """One source of inputs. A source isolates its faults: it goes on with the last good value and says so."""

    @property
    def state(self) -> SourceState:
        """Whether it is current, as of now; `since_s` is when that was last found to be true."""
        ...

    def snapshots(self) -> AsyncIterator[Snapshot[T_co]]:
        """A snapshot at once, and one after each change; what changed while the reader was busy comes as one."""
        ...

    def wake(self) -> None:
        """Look again now; an event only says this. May be called from any task of the event loop."""
        ...
