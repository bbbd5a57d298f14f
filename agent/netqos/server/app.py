"""An HTTP server for one listening socket, with a connection cap and fair eviction.

A slow or stalled client occupies only its own connection, and only until a deadline in `Limits`. It never blocks
another client or task.
"""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from contextlib import closing

from netqos.host.sockets import stop_accepting
from netqos.server.connection import Connection, Limits, Peer, encode_error, identify_peer
from netqos.server.http import Handler, HttpError
from netqos.telemetry.logs import get_logger

ACCEPT_QUEUE = 512
ACCEPT_BATCH = 8
"""Connections accepted per event loop iteration: few, so that a request is read before a burst can evict it."""

REJECT_LINGER_S = 0.5
MAX_REJECTED = 64


class HttpServer:
    """Serves one listening socket."""

    def __init__(self, name: str, handler: Handler, *, limits: Limits | None = None) -> None:
        """Set up a server that logs as `name`. Handler exceptions other than `HttpError` are logged and become 500."""
        self._handler = handler
        self._limits = limits if limits is not None else Limits()
        self._log = get_logger("netqos.http").bind(server=name)
        self._connections: dict[Connection, None] = {}
        self._rejected: set[asyncio.StreamWriter] = set()
        self._group: asyncio.TaskGroup | None = None

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return len(self._connections)

    async def serve(self, listener: socket.socket) -> None:
        """Serve until cancelled, then close the listener and every connection."""
        try:
            async with asyncio.TaskGroup() as group:
                await self._accept(listener, group)
        finally:
            # A connection whose task was cancelled before its first step has not closed its transport.
            for connection in self._connections:
                connection.abort()
            for writer in self._rejected:
                writer.transport.abort()

    async def _accept(self, listener: socket.socket, group: asyncio.TaskGroup) -> None:
        start = asyncio.start_unix_server if listener.family == socket.AF_UNIX else asyncio.start_server
        server = await start(self._on_connect, sock=listener, backlog=ACCEPT_BATCH)
        self._group = group
        try:
            # asyncio uses `backlog` for both the batch and the kernel's queue.
            listener.listen(ACCEPT_QUEUE)
            await asyncio.get_running_loop().create_future()
        finally:
            self._group = None
            with closing(server):
                await stop_accepting(server)

    def _on_connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._group is None:
            writer.transport.abort()
        elif not self._free_slot(identify_peer(writer)):
            self._reject(writer)
        else:
            connection = Connection(reader, writer, handler=self._handler, limits=self._limits, log=self._log)
            self._connections[connection] = None
            self._group.create_task(self._run(connection), name="http-connection")

    async def _run(self, connection: Connection) -> None:
        try:
            await connection.run()
        finally:
            del self._connections[connection]

    def _free_slot(self, peer: Peer) -> bool:
        """Evict a connection for `peer` if all slots are taken. Return False if none may be evicted.

        The peer with the most connections loses its oldest connection that is waiting for the client. It loses a busy
        one only to a peer that has fewer, and a peer with half of the slots evicts no other peer. So no host can lock
        out the kubelet's probes.
        """
        live = [connection for connection in self._connections if not connection.is_aborted]
        if len(live) < self._limits.connections:
            return True
        counts = Counter(connection.peer for connection in live)

        def may_close(connection: Connection) -> bool:
            if connection.is_busy:
                return counts[connection.peer] > counts[peer] + 1
            return connection.peer == peer or counts[peer] < len(live) / 2

        victim = min(
            filter(may_close, live),
            key=lambda connection: (-counts[connection.peer], connection.is_busy),
            default=None,
        )
        if victim is not None:
            victim.abort()
        return victim is not None

    def _reject(self, writer: asyncio.StreamWriter) -> None:
        """Send 503 and close after a short delay, because an immediate close would reset the connection."""
        if len(self._rejected) >= MAX_REJECTED:
            writer.transport.abort()
            return
        hint = "try again in a second"
        writer.write(
            encode_error(HttpError(503, "too-many-connections", "the connection limit is reached", hint=hint))
        )
        writer.write_eof()
        self._rejected.add(writer)
        asyncio.get_running_loop().call_later(REJECT_LINGER_S, self._close_rejected, writer)

    def _close_rejected(self, writer: asyncio.StreamWriter) -> None:
        self._rejected.discard(writer)
        writer.transport.abort()
