"""Read counters together with the time of the reading."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")

MAX_TRIES = 3
INTERRUPTED_S = 0.001
"""A reading was interrupted if it took this much longer than the quickest one."""


class TimedReader(Generic[T]):
    """Repeats a reading that was interrupted.

    Counters with the wrong time move traffic from one window to the next: 15 ms are 6% of a quarter of a second.
    """

    def __init__(self, read: Callable[[], T], clock: Callable[[], float] = time.monotonic) -> None:
        """Read nothing yet."""
        self._read = read
        self._clock = clock
        self._quickest_s = math.inf

    def read(self) -> tuple[float, T]:
        """Return the time and the result of the quickest try."""
        tries = []
        for _ in range(MAX_TRIES):
            before_s = self._clock()
            result = self._read()
            after_s = self._clock()
            took_s = after_s - before_s
            tries.append((took_s, before_s + took_s / 2, result))
            # The first reading has no other to be compared with.
            is_quick = math.isfinite(self._quickest_s) and took_s <= self._quickest_s + INTERRUPTED_S
            self._quickest_s = min(self._quickest_s, took_s)
            if is_quick:
                break
        return min(tries, key=lambda attempt: attempt[0])[1:]
