"""The cache for expensive reads."""

from __future__ import annotations

from itertools import count

from netqos.server.cache import MAX_AGE_S, CachedRead, Timestamped
from netqos.testing.clock import FakeClock


async def test_a_result_is_reused_with_its_timestamp_until_it_expires() -> None:
    clock, numbers = FakeClock(monotonic_s=10.0), count(1)

    async def read() -> int:
        return next(numbers)

    cache = CachedRead(read, clock)
    assert await cache.get() == Timestamped(10.0, 1)
    clock.advance(MAX_AGE_S / 2)
    assert await cache.get() == Timestamped(10.0, 1)
    clock.advance(MAX_AGE_S)
    assert await cache.get() == Timestamped(10.0 + 1.5 * MAX_AGE_S, 2)
