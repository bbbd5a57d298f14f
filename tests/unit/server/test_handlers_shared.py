"""One reading for many readers."""

from __future__ import annotations

from itertools import count

from netqos.server.handlers import SHARED_S, Read, Shared
from netqos.testing.clock import FakeClock


async def test_a_second_reader_is_told_when_what_it_is_given_was_read() -> None:
    clock, numbers = FakeClock(monotonic_s=10.0), count(1)

    async def read() -> int:
        return next(numbers)

    shared = Shared(read, clock)
    assert await shared.get() == Read(10.0, 1)
    clock.advance(SHARED_S / 2)
    assert await shared.get() == Read(10.0, 1)
    clock.advance(SHARED_S)
    assert await shared.get() == Read(10.0 + 1.5 * SHARED_S, 2)
