"""A client connection to the fault proxy, and the TCP-level faults applied to it."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import fcntl
import socket
import struct
import sys
import termios
from asyncio.trsock import TransportSocket
from dataclasses import dataclass, field
from typing import NoReturn, TypeAlias

SO_ATTACH_FILTER = 26  # include/uapi/asm-generic/socket.h; `socket` defines neither
SO_DETACH_FILTER = 27
BPF_RET_K = 0x06
_IP_MINTTL = 21  # include/uapi/linux/in.h
_MAX_TTL = 255
CHUNK_BYTES = 1 << 16
RESET_DELAY_S = 0.05


class _DropAll:
    """A classic BPF program that returns 0: the kernel drops each packet before TCP sees it (tcp_filter)."""

    def __init__(self) -> None:
        self._code = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RET_K, 0, 0, 0))
        self.program = struct.pack("HP", 1, ctypes.addressof(self._code))


_DROP_ALL = _DropAll()

Filterable: TypeAlias = socket.socket | TransportSocket


def attach_drop_all(sock: Filterable) -> None:
    """Drop all packets for the socket, so that it sends no ACK and a listener ignores SYNs.

    Newer kernels require CAP_NET_ADMIN for a filter on a TCP socket. Without it, the socket demands a TTL above the
    default of 64, which drops IPv4 packets just as silently.
    """
    try:
        sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, _DROP_ALL.program)
    except PermissionError:
        sock.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, _MAX_TTL)


def detach_drop_all(sock: Filterable) -> None:
    """Undo `attach_drop_all`, if it was called. Dropped data arrives again through retransmission."""
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, 0)


def unacknowledged_bytes(sock: Filterable) -> int:
    """Return the unacknowledged bytes in the send queue (SIOCOUTQ in tcp(7)), or 0 for a closed socket."""
    if sock.fileno() < 0:
        return 0
    queued = fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4))
    return int.from_bytes(queued, sys.byteorder)


@dataclass(slots=True)
class Faults:
    """The faults that currently apply to all connections. Sending pauses while `passing` is clear."""

    delay_s: float = 0.0
    cut_after_bytes: int | None = None
    passing: asyncio.Event = field(default_factory=asyncio.Event)


class ClientConnection:
    """A client connection. Only one task reads at a time, and all output goes through `send`."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, trouble: Faults) -> None:
        """Wrap the streams. The proxy's `trouble` is checked before each chunk is sent."""
        self._reader = reader
        self._writer = writer
        self._faults = trouble
        self._reading: asyncio.Task[bytes] | None = None
        self.budget = trouble.cut_after_bytes
        # Used only for socket options. Saved because a closed transport no longer returns it.
        self.socket: TransportSocket = writer.get_extra_info("socket")

    def upcoming(self) -> asyncio.Task[bytes]:
        """Return the pending read, which yields b"" at EOF. It is the same task until `receive` consumes it."""
        if self._reading is None:
            self._reading = asyncio.ensure_future(self._reader.read(CHUNK_BYTES))
        return self._reading

    async def receive(self) -> bytes:
        """Return the next chunk, or b"" at EOF."""
        chunk = await self.upcoming()
        self._reading = None
        return chunk

    async def send(self, data: bytes) -> None:
        """Send data subject to the current faults. Raises `ConnectionAbortedError` if one closes the connection."""
        if self._faults.delay_s:
            await asyncio.sleep(self._faults.delay_s)
        await self._faults.passing.wait()
        if self.budget is not None:
            data, rest = data[: self.budget], data[self.budget :]
            self.budget -= len(data)
            if rest:
                await self._write(data)
                await self.hang_up()
        await self._write(data)

    async def hang_up(self) -> NoReturn:
        """Reset the connection after a pause for the client to read, since a reset discards unread data."""
        await asyncio.sleep(RESET_DELAY_S)
        self.abort()
        raise ConnectionAbortedError

    def abort(self) -> None:
        """Reset the connection immediately."""
        with contextlib.suppress(OSError):
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._writer.transport.abort()

    async def close(self) -> None:
        """Close gracefully, waiting at most 0.5 s for the peer."""
        if self._reading is not None:
            self._reading.cancel()
        self._writer.close()
        with contextlib.suppress(OSError, asyncio.TimeoutError):
            await asyncio.wait_for(self._writer.wait_closed(), 0.5)

    async def _write(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()


async def pass_through(
    wire: ClientConnection, upstream: tuple[asyncio.StreamReader, asyncio.StreamWriter]
) -> None:
    """Forward bytes in both directions until the server closes or the connection fails."""
    reader, writer = upstream

    async def forward_requests() -> None:
        while data := await wire.receive():
            writer.write(data)
            await writer.drain()
        writer.write_eof()

    async def forward_responses() -> None:
        while data := await reader.read(CHUNK_BYTES):
            await wire.send(data)

    requests = asyncio.ensure_future(forward_requests())
    try:
        await forward_responses()
    finally:
        requests.cancel()
        await asyncio.gather(requests, return_exceptions=True)
