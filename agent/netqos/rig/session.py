"""A thin TCP connection, like an interactive SSH session: one small request and response every 20 ms."""

from __future__ import annotations

import contextlib
import os
import select
import socket
import time
from typing import Self

from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.probes import Delays, Endpoint
from netqos.rig.processes import Call

RESPONSE_BYTES = 400
"""With its headers, that makes 23 kB/s."""
_REQUEST_BYTES = 64
_GAP_S = 0.02
_TIMEOUT_S = 20.0


class Session:
    """A context manager for one connection. `delays` is filled on exit, which raises `OSError` if it broke.

    The round-trip times include the wake-up of both processes. `port` is the source port of the responses.
    """

    def __init__(self, client: Endpoint, server: NamespaceHandle) -> None:
        """Prepare to connect `client` to the IPv4 address of `server`."""
        self._client = client
        self._server = server
        self.port = 0
        self.delays = Delays(seconds=(), sent_at_s=())
        self._stop = -1
        self._responder: Call[None]
        self._requester: Call[Delays]

    def __enter__(self) -> Self:
        with self._server.entered():
            listener = socket.create_server((self._server.address, 0))
        with listener:
            self.port = listener.getsockname()[1]
            self._responder = self._server.fork(_respond, listener)
        reader, self._stop = os.pipe()
        self._requester = self._client.fork(_request, (self._server.address, self.port), reader)
        os.close(reader)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_problem: object) -> None:
        try:
            if kind is None:
                self.delays = self._finish()
        finally:
            os.close(self._stop)
            self._requester.kill()
            self._responder.kill()

    def _finish(self) -> Delays:
        # Closing the pipe is not enough: children forked since then also hold its write end.
        with contextlib.suppress(BrokenPipeError):  # the client has failed, and its result says why
            os.write(self._stop, b"!")
        return self._requester.result(timeout_s=2 * _TIMEOUT_S)


def _respond(listener: socket.socket) -> None:
    connection, _ = listener.accept()
    with connection:
        while connection.recv(_REQUEST_BYTES, socket.MSG_WAITALL):
            connection.sendall(bytes(RESPONSE_BYTES))


def _request(server: tuple[str, int], stop: int) -> Delays:
    seconds: list[float] = []
    sent_at_s: list[float] = []
    with socket.create_connection(server, timeout=_TIMEOUT_S) as connection:
        while not seconds or not select.select([stop], [], [], _GAP_S)[0]:
            sent_at_s.append(time.monotonic())
            connection.sendall(bytes(_REQUEST_BYTES))
            if not connection.recv(RESPONSE_BYTES):
                raise ConnectionResetError("the server closed the connection")
            seconds.append(time.monotonic() - sent_at_s[-1])
    return Delays(seconds=tuple(seconds), sent_at_s=tuple(sent_at_s))
