"""Send an exact number of UDP requests and responses over a rig's paths.

Each request waits for its response, so nothing is dropped at any bandwidth, and the expected counters of every device
and class are known to the byte.
"""

from __future__ import annotations

import contextlib
import select
import socket
import struct
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from netqos.model.levels import Direction
from netqos.rig.probes import Endpoint, Path, entered
from netqos.rig.processes import Call

_UDP = 8
_ETHERNET = 14
_SIZE = struct.Struct("=I")
_CHUNK_BYTES = 1 << 16


@dataclass(frozen=True, slots=True, kw_only=True)
class Exchange:
    """`count` round trips on one path. `question` and `answer` are payload sizes in bytes, at least 4."""

    path: Path
    count: int
    question: int
    answer: int

    def pod_bytes(self, direction: Direction) -> int:
        """Return the Ethernet bytes that the pod's interface carries in one direction."""
        is_request = self.path.asked_by_pod == (direction is Direction.TX)
        payload = self.question if is_request else self.answer
        return self.count * (payload + _UDP + (20 if self.path.family == 4 else 40) + _ETHERNET)

    def uplink_bytes(self, direction: Direction) -> int:
        """Return the Ethernet bytes that the uplink carries in one direction."""
        return self.pod_bytes(direction) + self.count * self.path.overhead


def run_exchanges(talks: Sequence[Exchange], *, patience_s: float = 3.0) -> None:
    """Run the exchanges, sequentially for each client. A `TimeoutError` names the path that failed."""
    with _servers([exchange.path for exchange in talks]):
        clients: dict[int, tuple[Endpoint, list[Exchange]]] = {}
        for exchange in talks:
            clients.setdefault(id(exchange.path.asker), (exchange.path.asker, []))[1].append(exchange)
        calls = [place.fork(_run_client, exchanges, patience_s) for place, exchanges in clients.values()]
        for call in calls:
            call.result(timeout_s=30)


def transfer(path: Path, size: int) -> float:
    """Send `size` bytes over TCP from client to server, and return the seconds until all have arrived."""
    with entered(path.answerer):
        server = socket.create_server(
            (path.listens_at or path.target, path.port), family=_family(path), backlog=1
        )
    receiver = path.answerer.fork(_receive_all, server)
    server.close()
    try:
        return path.asker.call(_send_all, (path.target, path.port), size)
    finally:
        receiver.kill()


@contextlib.contextmanager
def _servers(paths: Sequence[Path]) -> Iterator[None]:
    """Run the servers for the duration of the block. Every socket is bound before the block starts."""
    places: dict[int, tuple[Endpoint, dict[tuple[str, int], socket.socket]]] = {}
    calls: list[Call[None]] = []
    try:
        for path in paths:
            _place, bound = places.setdefault(id(path.answerer), (path.answerer, {}))
            endpoint = (path.listens_at or path.target, path.port)
            if endpoint not in bound:
                with entered(path.answerer):
                    bound[endpoint] = socket.socket(_family(path), socket.SOCK_DGRAM)
                bound[endpoint].bind(endpoint)
        calls = [place.fork(_respond, list(bound.values())) for place, bound in places.values()]
        yield
    finally:
        for call in calls:
            call.kill()
        for _place, bound in places.values():
            for server_socket in bound.values():
                server_socket.close()


def _family(path: Path) -> socket.AddressFamily:
    return socket.AF_INET6 if path.family == 6 else socket.AF_INET


def _respond(sockets: Sequence[socket.socket]) -> None:
    """Respond to each request with the number of bytes that its first four bytes specify."""
    while True:
        for server_socket in select.select(sockets, [], [])[0]:
            request, client = server_socket.recvfrom(_CHUNK_BYTES)
            (size,) = _SIZE.unpack_from(request)
            server_socket.sendto(bytes(size), client)


def _run_client(talks: Sequence[Exchange], patience_s: float) -> None:
    for exchange in talks:
        with socket.socket(_family(exchange.path), socket.SOCK_DGRAM) as client:
            client.settimeout(patience_s)
            if exchange.path.source:
                client.bind((exchange.path.source, 0))
            client.connect((exchange.path.target, exchange.path.port))
            request = _SIZE.pack(exchange.answer).ljust(exchange.question, b"\0")
            try:
                for _ in range(exchange.count):
                    client.send(request)
                    client.recv(_CHUNK_BYTES)
            except OSError as problem:
                raise TimeoutError(f"no response {exchange.path.name}: {problem}") from problem


def _receive_all(server: socket.socket) -> None:
    connection, _peer = server.accept()
    with connection:
        while connection.recv(_CHUNK_BYTES):
            pass
        connection.sendall(b"all")


def _send_all(endpoint: tuple[str, int], size: int) -> float:
    start_s = time.monotonic()
    with socket.create_connection(endpoint, timeout=30) as connection:
        connection.sendall(bytes(size))
        connection.shutdown(socket.SHUT_WR)
        if connection.recv(10) != b"all":
            raise TimeoutError(f"{endpoint[0]} did not receive {size} bytes")
    return time.monotonic() - start_s
