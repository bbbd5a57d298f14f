"""A short-lived cache for expensive reads, so that their cost does not grow with the number of clients."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from netqos.host.clock import Clock

T = TypeVar("T")

MAX_AGE_S = 0.25


@dataclass(frozen=True, slots=True)
class Timestamped(Generic[T]):
    """A result and the monotonic time at which it was read."""

    at_s: float
    result: T


class CachedRead(Generic[T]):
    """Serializes calls to an expensive read and reuses its result for `MAX_AGE_S` seconds."""

    def __init__(self, read: Callable[[], Awaitable[T]], clock: Clock) -> None:
        """Wrap `read`, which is first called by `get`."""
        self._read = read
        self._clock = clock
        self._lock = asyncio.Lock()
        self._cached: Timestamped[T] | None = None

    async def get(self) -> Timestamped[T]:
        """Return the cached result, reading again if it is too old."""
        async with self._lock:
            if self._cached is None or self._clock.monotonic() - self._cached.at_s >= MAX_AGE_S:
                result = await self._read()
                self._cached = Timestamped(self._clock.monotonic(), result)
            return self._cached
