"""Size the buffers of the sockets that observe a test."""

from __future__ import annotations

import socket

_SO_RCVBUFFORCE = 33  # include/uapi/asm-generic/socket.h


def enlarge_receive_buffer(sock: socket.socket, size_bytes: int) -> None:
    """Enlarge the receive buffer for bursts. In a user namespace it is capped at net.core.rmem_max."""
    try:
        sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, size_bytes)
    except PermissionError:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size_bytes)
