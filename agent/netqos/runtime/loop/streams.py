"""Pass decisions and rounds from the loop threads to asyncio readers: the status stream and recordings.

A loop thread appends to a ring buffer, only while there are readers, and never wakes them or waits for them. Readers
poll ten times a second, because each wake-up competes with the loop for the GIL. A reader that falls behind
continues with the oldest remaining item and sees the gap in the sequence numbers.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator, Iterator, Sequence
from functools import partial
from typing import Generic, TypeVar
from weakref import WeakKeyDictionary

from netqos.engine.control.reasons import DecisionContext
from netqos.engine.control.rounds import Taken
from netqos.runtime.loop.thread import FastLoop
from netqos.status.view import Round, StreamItem

T = TypeVar("T")

BUFFER_SIZE = 512
"""The size of the ring buffer: five seconds of two units in contention."""

MAX_BATCH = 32
"""The largest batch, so that a reader that catches up does not block the event loop."""

POLL_INTERVAL_S = 0.1


class Feed(Generic[T]):
    """A ring buffer that any thread can publish to and asyncio tasks can read."""

    def __init__(self, *, pace_s: float = POLL_INTERVAL_S) -> None:
        """Create an empty feed. `pace_s` is the polling interval of a reader that has caught up."""
        self._pace_s = pace_s
        self._ring: list[StreamItem[T] | None] = [None] * BUFFER_SIZE
        self._next = 0
        self._readers = 0
        self._publishing = threading.Lock()  # Serialises the loop threads. Readers never take it.

    @property
    def is_read(self) -> bool:
        """Whether there is a reader."""
        return self._readers > 0

    def publish(self, items: Sequence[T]) -> None:
        """Append items from any thread. They are dropped if there is no reader."""
        if not self._readers:
            return
        with self._publishing:
            for item in items:
                self._ring[self._next % BUFFER_SIZE] = StreamItem(self._next, item)
                self._next += 1

    async def read(self) -> AsyncGenerator[tuple[StreamItem[T], ...], None]:
        """Yield batches of numbered items, starting with the next one published.

        A skipped number means that the reader was too slow for that item.
        """
        position = self._next
        self._readers += 1
        self._readers_changed()
        try:
            while True:
                head = self._next
                position = max(position, head - BUFFER_SIZE)
                end = min(head, position + MAX_BATCH)
                batch = tuple(self._items_between(position, end))
                position = end
                if batch:
                    yield batch
                if position == head:
                    await asyncio.sleep(self._pace_s)
        finally:
            self._readers -= 1
            self._readers_changed()

    def _items_between(self, start: int, end: int) -> Iterator[StreamItem[T]]:
        """Yield the items in this range that have not been overwritten."""
        for number in range(start, end):
            slot = self._ring[number % BUFFER_SIZE]
            if slot is not None and slot.number == number:
                yield slot

    def _readers_changed(self) -> None:
        if not self._readers:
            self._ring = [None] * BUFFER_SIZE


class RoundFeed(Feed[Round]):
    """The rounds of all loops. It subscribes to the loops only while it has readers."""

    def __init__(self, *, pace_s: float = POLL_INTERVAL_S) -> None:
        """Start without loops."""
        super().__init__(pace_s=pace_s)
        self._loops: WeakKeyDictionary[FastLoop, str] = WeakKeyDictionary()

    def add(self, name: str, loop: FastLoop) -> None:
        """Include a loop's rounds under the backend name `name`."""
        self._loops[loop] = name
        self._listen(name, loop)

    def _readers_changed(self) -> None:
        super()._readers_changed()
        for loop, name in self._loops.items():
            self._listen(name, loop)

    def _listen(self, name: str, loop: FastLoop) -> None:
        loop.listen(partial(self._publish_round, name) if self.is_read else None)

    def _publish_round(self, name: str, taken: Taken) -> None:
        self.publish((Round(name, taken),))


class Feeds:
    """The two feeds of the daemon: decisions for the status stream, and whole rounds for recordings."""

    def __init__(self) -> None:
        """Create both feeds empty."""
        self.stream = Feed[DecisionContext]()
        self.rounds = RoundFeed()
