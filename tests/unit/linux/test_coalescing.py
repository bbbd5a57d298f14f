"""Coalescing of bursts into few callbacks."""

from __future__ import annotations

import asyncio
import socket
import time

from netqos.linux import monitor
from netqos.linux.monitor import CoalescingReader


async def test_a_burst_calls_back_at_once_and_then_at_intervals() -> None:
    sender, listener = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    listener.settimeout(0)
    calls: list[bytes] = []
    is_over = asyncio.Event()

    def take() -> None:
        calls.append(listener.recv(100))
        if len(calls) == 3:
            is_over.set()

    with sender, listener:
        reader = CoalescingReader(listener.fileno(), take)
        began_s = time.monotonic()
        for word in (b"a", b"b", b"c"):
            sender.send(word)
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert calls == [b"a"]
        await is_over.wait()
        assert calls == [b"a", b"b", b"c"]
        assert time.monotonic() - began_s >= 2 * monitor.MIN_INTERVAL_S
        reader.close()
        sender.send(b"d")
        await asyncio.sleep(2 * monitor.MIN_INTERVAL_S)
        assert len(calls) == 3
