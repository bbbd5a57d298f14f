"""Building blocks that pass inputs to the reconciler: snapshots, latest-value cells and the shared poll timer.

Tasks exchange only the latest value, never a queue, so a slow reader skips outdated values.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from netqos.model.health import Finding
from netqos.model.inputs import SourceState

POLL_INTERVAL_S = 0.3
"""The poll interval for drift and checkpoints.

A repair at 500 pods takes about 0.4 s and must finish within one second of the damage.
"""

HOST_POLL_INTERVAL_S = 2 * POLL_INTERVAL_S
"""The poll interval for host facts without events, such as cgroups. A new cgroup is classified within one second."""

T = TypeVar("T")

T_co = TypeVar("T_co", covariant=True)


def until_next_poll_s(now_s: float, interval_s: float = POLL_INTERVAL_S) -> float:
    """Return the seconds until the next poll. All periodic tasks use this grid, so they share one wake-up."""
    return interval_s - now_s % interval_s


class Wake:
    """An auto-resetting event with a timeout, for one waiting task. Several `set` calls coalesce into one."""

    def __init__(self) -> None:
        """Start unset."""
        self.is_set = False
        self._done = asyncio.Event()

    def set(self) -> None:
        """Wake the waiting task, or make its next wait return immediately."""
        self.is_set = True
        self._done.set()

    def clear(self) -> None:
        """Discard a pending wake-up."""
        self.is_set = False
        self._done.clear()

    async def wait(self, timeout_s: float) -> bool:
        """Return True when woken, False after `timeout_s` seconds."""
        timer = asyncio.get_running_loop().call_later(timeout_s, self._done.set)
        try:
            await self._done.wait()
        finally:
            timer.cancel()
        was_set = self.is_set
        self.clear()
        return was_set


class Cell(Generic[T]):
    """Holds the latest value of one input, and wakes its reader when the value changes."""

    def __init__(self, value: T, *, wake: Wake) -> None:
        """Start with `value`; `wake` belongs to the reader."""
        self._value = value
        self._wake = wake

    @property
    def value(self) -> T:
        """The latest value."""
        return self._value

    def set(self, value: T) -> bool:
        """Store `value`. If it differs from the previous one, wake the reader and return True."""
        if value is self._value or value == self._value:
            return False
        self._value = value
        self._wake.set()
        return True


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot(Generic[T_co]):
    """A source's complete value at one moment, with its freshness and the findings about the source itself."""

    value: T_co
    state: SourceState
    findings: tuple[Finding, ...] = ()


class Source(Protocol[T_co]):
    """A source of inputs. On a fault it keeps its last good value and reports the fault."""

    @property
    def state(self) -> SourceState:
        """The current freshness; `since_s` is when the value was last known to be current."""
        ...

    def snapshots(self) -> AsyncIterator[Snapshot[T_co]]:
        """Yield a snapshot immediately and after each change. Changes coalesce while the reader is busy."""
        ...

    def wake(self) -> None:
        """Check for changes now. Any task of the event loop may call this."""
        ...
