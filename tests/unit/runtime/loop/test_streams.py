"""Feeds pass items from loop threads to asyncio readers."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator

from netqos.engine.control.rounds import Steering, Taken
from netqos.runtime.loop.streams import BUFFER_SIZE, MAX_BATCH, Feed, RoundFeed
from netqos.runtime.loop.thread import FastLoop
from netqos.settings.values import LoopSettings
from netqos.status.view import Round, StreamItem

NOTHING = Steering(states={})
TAKEN = Taken(before=NOTHING, after=NOTHING, samples=(), policies={}, decisions=())


def publish_from_a_thread(feed: Feed[int], *items: int) -> None:
    thread = threading.Thread(target=feed.publish, args=(items,))
    thread.start()
    thread.join()


Reader = AsyncGenerator[tuple[StreamItem[int], ...], None]


async def listening(feed: Feed[int]) -> tuple[Reader, asyncio.Future[tuple[StreamItem[int], ...]]]:
    """Start a reader and return it with its pending first batch."""
    reader = feed.read()
    waiting = asyncio.ensure_future(anext(reader))
    await asyncio.sleep(0)
    return reader, waiting


def items(first: int, *values: int) -> tuple[StreamItem[int], ...]:
    return tuple(StreamItem(number, value) for number, value in enumerate(values, first))


async def test_every_reader_gets_what_a_loop_thread_publishes() -> None:
    feed = Feed[int](pace_s=0.001)
    readers = [await listening(feed) for _ in range(3)]
    publish_from_a_thread(feed, 11, 12)
    assert await asyncio.gather(*(first for _, first in readers)) == [items(0, 11, 12)] * 3
    late, first = await listening(feed)
    publish_from_a_thread(feed, 13)
    assert await first == items(2, 13)
    assert [await anext(reader) for reader, _ in readers] == [items(2, 13)] * 3
    for reader in (late, *(reader for reader, _ in readers)):
        await reader.aclose()


async def test_a_slow_reader_continues_with_the_oldest_remaining_item() -> None:
    feed = Feed[int](pace_s=0.001)
    slow, first = await listening(feed)
    publish_from_a_thread(feed, 0)
    assert await first == items(0, 0)
    publish_from_a_thread(feed, *range(1, BUFFER_SIZE + 51))
    got = [await anext(slow) for _ in range(BUFFER_SIZE // MAX_BATCH)]
    assert max(map(len, got)) == MAX_BATCH
    assert [stream_item for batch in got for stream_item in batch] == list(
        items(51, *range(51, BUFFER_SIZE + 51))
    )
    await slow.aclose()


async def test_items_are_dropped_without_a_reader() -> None:
    feed = Feed[int](pace_s=0.001)
    publish_from_a_thread(feed, 1)
    reader, first = await listening(feed)
    publish_from_a_thread(feed, 2)
    assert await first == items(0, 2)
    await reader.aclose()
    publish_from_a_thread(feed, 3)
    assert (feed.is_read, any(feed._ring)) == (False, False)


async def test_loops_are_subscribed_to_only_while_there_is_a_reader() -> None:
    feed = RoundFeed(pace_s=0.001)
    early, later = (FastLoop(name, LoopSettings(), on_lost=lambda _why: None) for name in ("tc", "terway"))
    feed.add("tc", early)
    assert early._controller.on_sample is None
    reader = feed.read()
    first = asyncio.ensure_future(anext(reader))
    await asyncio.sleep(0)
    feed.add("terway", later)
    for loop in (early, later):
        assert loop._controller.on_sample is not None
        loop._controller.on_sample(TAKEN)
    assert await first == (StreamItem(0, Round("tc", TAKEN)), StreamItem(1, Round("terway", TAKEN)))
    await reader.aclose()
    assert [loop._controller.on_sample for loop in (early, later)] == [None, None]


async def test_concurrent_publishers_get_consecutive_numbers() -> None:
    feed = Feed[int](pace_s=0.001)
    reader, first = await listening(feed)

    def publish() -> None:
        for _ in range(100):
            feed.publish((1, 2))

    threads = [threading.Thread(target=publish) for _ in range(2)]
    for thread in threads:
        thread.start()
    received = list(await first)
    while len(received) < 400:
        received += await anext(reader)
    assert [stream_item.number for stream_item in received] == list(range(400))
    for thread in threads:
        thread.join()
    await reader.aclose()
