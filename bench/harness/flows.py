"""Bulk flows that copy no payload.

An emulated CPU counts every copied byte as an instruction, so iperf3 would saturate it at 2 Gbit/s.
"""

from __future__ import annotations

import contextlib
import os
import socket
from typing import Self

from netqos.model.levels import Direction
from netqos.rig.node import Rig
from netqos.rig.processes import Call

_CHUNK_BYTES = 1 << 20
_BUFFERS = {"net/ipv4/tcp_wmem": "4096 16384 16777216", "net/ipv4/tcp_rmem": "4096 131072 33554432"}
"""The default 4 MB would limit one flow to less than 2 Gbit/s at a round trip of 20 ms."""


class Flows:
    """Starts TCP flows between pods and the wire, and stops them all on exit."""

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._calls: list[Call[None]] = []
        for namespace in (rig.wire, *rig.pods.values()):
            namespace.set_sysctls(_BUFFERS)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for call in self._calls:
            call.kill()

    def start(self, pod: str, direction: Direction, congestion: str = "cubic") -> None:
        sender, receiver = (self._rig.pod(pod), self._rig.wire)[:: 1 if direction is Direction.TX else -1]
        with receiver.entered():
            server = socket.create_server((receiver.address, 0))
        with server:
            self._calls.append(receiver.fork(_discard, server))
            self._calls.insert(0, sender.fork(_send, server.getsockname(), congestion))


def _send(endpoint: tuple[str, int], congestion: str) -> None:
    source = os.memfd_create("zeros")
    os.posix_fallocate(source, 0, _CHUNK_BYTES)
    with socket.socket() as connection, contextlib.suppress(ConnectionError):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, congestion.encode())
        connection.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0"
        )  # no draining after a kill
        connection.connect(endpoint)
        while True:
            os.sendfile(connection.fileno(), source, 0, _CHUNK_BYTES)


def _discard(server: socket.socket) -> None:
    buffer = bytearray(_CHUNK_BYTES)
    with server.accept()[0] as connection, contextlib.suppress(ConnectionError):
        # An emulator spends most of its time on switching to a receiver that wakes for every packet.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, _CHUNK_BYTES // 4)
        while connection.recv_into(buffer, _CHUNK_BYTES, socket.MSG_TRUNC):
            pass
