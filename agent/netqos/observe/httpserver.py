"""A small HTTP/1.1 server over asyncio streams: bounded in bytes, in time and in connections, for local readers.

Whatever a client does (half a request, a byte a second, never reading, thousands of connects), it holds only its own
connection and only up to a deadline; no other client and no other task of the process waits for it. The protocol
itself is h11's work, what is answered is the handler's.
"""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from contextlib import closing

from netqos.host.accepting import stop_accepting
from netqos.observe.http import Handler, HttpError
from netqos.observe.httpconnection import Connection, Limits, Peer, peer_of, refusal
from netqos.observe.logs import get_logger

ACCEPT_QUEUE = 512
ACCEPT_BATCH = 8
"""Connections accepted per event loop iteration: few, so that a request is read before a burst can displace it."""

GOODBYE_S = 0.5
MOST_REFUSED = 64

__all__ = ["HttpServer", "Limits"]


class HttpServer:
    """Serves one listening socket."""

    def __init__(self, name: str, handler: Handler, *, limits: Limits | None = None) -> None:
        """`name` is for the log. The handler may raise `HttpError`; all else it raises is logged and answered 500."""
        self._handler = handler
        self._limits = limits if limits is not None else Limits()
        self._log = get_logger("netqos.http").bind(server=name)
        self._connections: dict[Connection, None] = {}
        self._refused: set[asyncio.StreamWriter] = set()
        self._group: asyncio.TaskGroup | None = None

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return len(self._connections)

    async def serve(self, listener: socket.socket) -> None:
        """Serve until cancelled; then the listener and every connection are closed."""
        try:
            async with asyncio.TaskGroup() as group:
                await self._accept(listener, group)
        finally:
            # A connection whose task was cancelled before its first step has closed nothing.
            for connection in self._connections:
                connection.abort()
            for writer in self._refused:
                writer.transport.abort()

    async def _accept(self, listener: socket.socket, group: asyncio.TaskGroup) -> None:
        start = asyncio.start_unix_server if listener.family == socket.AF_UNIX else asyncio.start_server
        server = await start(self._accepted, sock=listener, backlog=ACCEPT_BATCH)
        self._group = group
        try:
            # asyncio uses `backlog` for both the batch and the kernel's queue.
            listener.listen(ACCEPT_QUEUE)
            await asyncio.get_running_loop().create_future()
        finally:
            self._group = None
            with closing(server):
                await stop_accepting(server)

    def _accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._group is None:
            writer.transport.abort()
        elif not self._make_room(peer_of(writer)):
            self._turn_away(writer)
        else:
            connection = Connection(reader, writer, handler=self._handler, limits=self._limits, log=self._log)
            self._connections[connection] = None
            self._group.create_task(self._run(connection), name="http-connection")

    async def _run(self, connection: Connection) -> None:
        try:
            await connection.run()
        finally:
            del self._connections[connection]

    def _make_room(self, peer: Peer) -> bool:
        """Free a slot for `peer` if all are taken; return False if no connection may be closed for it.

        The peer with the most connections loses the oldest one that waits for its client. It loses a busy one only
        to a peer that has fewer, and a peer with half of the slots displaces no other. So no host can lock out the
        kubelet's probes.
        """
        live = [one for one in self._connections if not one.is_aborted]
        if len(live) < self._limits.connections:
            return True
        counts = Counter(one.peer for one in live)

        def may_close(one: Connection) -> bool:
            if one.is_busy:
                return counts[one.peer] > counts[peer] + 1
            return one.peer == peer or counts[peer] < len(live) / 2

        victim = min(filter(may_close, live), key=lambda one: (-counts[one.peer], one.is_busy), default=None)
        if victim is not None:
            victim.abort()
        return victim is not None

    def _turn_away(self, writer: asyncio.StreamWriter) -> None:
        """Tell a client that there is no place, and give it a moment to hear it: a close at once would reset."""
        if len(self._refused) >= MOST_REFUSED:
            writer.transport.abort()
            return
        hint = "try again in a second"
        writer.write(refusal(HttpError(503, "too-many-connections", "all connections are taken", hint=hint)))
        writer.write_eof()
        self._refused.add(writer)
        asyncio.get_running_loop().call_later(GOODBYE_S, self._forget, writer)

    def _forget(self, writer: asyncio.StreamWriter) -> None:
        self._refused.discard(writer)
        writer.transport.abort()
