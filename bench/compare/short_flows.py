"""Time sequential short TCP flows, from connect until the last byte is confirmed."""

from __future__ import annotations

import contextlib
import math
import socket
import time

from netqos.rig.namespaces import Namespace
from netqos.rig.processes import Call

SIZE = 100_000
_CHUNK_BYTES = 1 << 16


class Server:
    """Receives or sends `SIZE` bytes per connection, in a child process in a namespace."""

    def __init__(self, namespace: Namespace, port: int) -> None:
        """Start the server, which is listening on return."""
        self.address = (namespace.address, port)
        with namespace.entered():
            listener = socket.create_server(self.address, backlog=16)
        self._call = namespace.fork(_serve, listener)
        listener.close()

    def stop(self) -> None:
        """Stop the server."""
        self._call.kill()


def start_flows(
    source: Namespace, server: Server, *, towards_source: bool, for_s: float
) -> Call[list[float]]:
    """Run flows for `for_s` seconds. The result is each flow's duration, or inf if it did not finish."""
    return source.fork(_time_flows, server.address, towards_source, for_s)


def _time_flows(address: tuple[str, int], towards_source: bool, for_s: float) -> list[float]:
    end_s = time.monotonic() + for_s
    durations_s: list[float] = []
    while (start_s := time.monotonic()) < end_s:
        try:
            with socket.create_connection(address, timeout=end_s - start_s) as connection:
                _exchange(connection, towards_source=towards_source)
            durations_s.append(time.monotonic() - start_s)
        except OSError:
            durations_s.append(math.inf)
        time.sleep(0.005)
    return durations_s


def _exchange(connection: socket.socket, *, towards_source: bool) -> None:
    if towards_source:
        connection.sendall(b"g")
        _receive(connection, SIZE)
    else:
        connection.sendall(b"t" + bytes(SIZE - 1))
        _receive(connection, 1)


def _receive(connection: socket.socket, size: int) -> None:
    while size > 0:
        chunk = connection.recv(min(size, _CHUNK_BYTES))
        if not chunk:
            raise ConnectionError("ended early")
        size -= len(chunk)


def _serve(listener: socket.socket) -> None:
    while True:
        connection, _ = listener.accept()
        with contextlib.suppress(OSError), connection:
            connection.settimeout(5)
            if connection.recv(1) == b"g":
                connection.sendall(bytes(SIZE))
            else:
                _receive(connection, SIZE - 1)
                connection.sendall(b".")
