"""Clients that send their next request as soon as they have a response, so that their ACKs ride on their requests."""

from __future__ import annotations

import select
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass

from netqos.rig.namespaces import Namespace
from netqos.rig.probes import Delays
from netqos.rig.processes import Call

_POLL_S = 0.05
_MAX_MESSAGE_BYTES = 1 << 16


@dataclass(frozen=True, slots=True, kw_only=True)
class Clients:
    """With `reconnects`, each request has a new connection, whose handshake counts towards its time."""

    count: int
    request_bytes: int
    response_bytes: int
    reconnects: bool = False


def start(clients: Clients, *, client: Namespace, server: Namespace, seconds: float) -> Call[Delays]:
    """Run both ends in one process. A request that is still open at the end counts with its time so far."""
    return Call(lambda: _Loop(clients, client=client, server=server).run(seconds))


class _Loop:
    def __init__(self, clients: Clients, *, client: Namespace, server: Namespace) -> None:
        self._clients = clients
        self._client = client
        self._poll = select.epoll()
        self._handlers: dict[int, Callable[[], None]] = {}
        self._asked_s: dict[socket.socket, float] = {}
        self._answered: list[tuple[float, float]] = []
        with server.entered():
            self._listener = _tuned(socket.create_server((server.address, 0)))
        self._watch(self._listener, self._accept)

    def run(self, seconds: float) -> Delays:
        end_s = time.monotonic() + seconds
        for _ in range(self._clients.count):
            self._connect()
        while time.monotonic() < end_s:
            for descriptor, _events in self._poll.poll(_POLL_S):
                self._handlers[descriptor]()
        unanswered = [(asked_s, end_s - asked_s) for asked_s in self._asked_s.values()]
        sent_at_s, seconds_taken = zip(*self._answered, *unanswered, strict=True)
        return Delays(seconds=seconds_taken, sent_at_s=sent_at_s)

    def _watch(
        self, connection: socket.socket, handler: Callable[[], None], events: int = select.EPOLLIN
    ) -> None:
        self._handlers[connection.fileno()] = handler
        self._poll.register(connection, events)

    def _on_message(self, connection: socket.socket, size_bytes: int, handler: Callable[[], None]) -> None:
        """Call `handler` after each complete message."""
        missing_bytes = size_bytes

        def receive() -> None:
            nonlocal missing_bytes
            data = connection.recv(_MAX_MESSAGE_BYTES)
            if not data:
                connection.close()
                return
            missing_bytes -= len(data)
            if not missing_bytes:
                missing_bytes = size_bytes
                handler()

        self._watch(connection, receive)

    def _accept(self) -> None:
        connection, _address = self._listener.accept()
        response = bytes(self._clients.response_bytes)
        self._on_message(connection, self._clients.request_bytes, lambda: connection.sendall(response))

    def _connect(self) -> None:
        with self._client.entered():
            connection = _tuned(socket.socket())

        def connected() -> None:
            self._poll.unregister(connection)
            connection.setblocking(True)
            self._on_message(connection, self._clients.response_bytes, lambda: self._finish(connection))
            connection.sendall(bytes(self._clients.request_bytes))

        self._asked_s[connection] = time.monotonic()
        connection.setblocking(False)
        connection.connect_ex(self._listener.getsockname())
        self._watch(connection, connected, select.EPOLLOUT)

    def _finish(self, connection: socket.socket) -> None:
        now_s = time.monotonic()
        asked_s = self._asked_s.pop(connection)
        self._answered.append((asked_s, now_s - asked_s))
        if self._clients.reconnects:
            connection.close()
            self._connect()
        else:
            self._asked_s[connection] = now_s
            connection.sendall(bytes(self._clients.request_bytes))


def _tuned(connection: socket.socket) -> socket.socket:
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"cubic")
    return connection
