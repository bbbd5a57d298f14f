"""A download whose bytes are checked, and whose sender reports the windows that it is offered."""

from __future__ import annotations

import contextlib
import os
import select
import socket
import struct
from collections.abc import Callable, Iterator

from netqos.rig.namespaces import Namespace

_TIMEOUT_S = 60
_ACKED_AND_WINDOW = struct.Struct("=120xQ100xI")  # tcpi_bytes_acked and tcpi_snd_wnd


class CheckedDownload:
    """Both ends of a connection."""

    def __init__(self, sender: socket.socket, receiver: socket.socket) -> None:
        """The caller closes the sockets."""
        self._sender = sender
        self._receiver = receiver
        self._edge = 0

    def window_after(self, size: int = 1_000_000) -> int:
        """Transfer random bytes, and return the last window. Fail on a stall, a wrong byte or a retracted edge."""
        payload = os.urandom(size)
        unsent = memoryview(payload)
        received = bytearray()
        window = 0
        while len(received) < size:
            readable, writable, _ = select.select(
                [self._receiver], [self._sender] if unsent else [], [], _TIMEOUT_S
            )
            assert readable or writable, f"stalled after {len(received)} bytes"
            if writable:
                unsent = unsent[self._sender.send(unsent) :]
            if readable:
                received += self._receiver.recv(size)
            info = self._sender.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ACKED_AND_WINDOW.size)
            acked, window = _ACKED_AND_WINDOW.unpack(info)
            assert acked + window >= self._edge
            self._edge = acked + window
        assert received == payload
        return window


@contextlib.contextmanager
def checked_download(
    pod: Namespace,
    peer: Namespace,
    address: str,
    *,
    is_accepted: bool = False,
    port: int = 0,
    prepare: Callable[[socket.socket], None] = lambda _end: None,
) -> Iterator[CheckedDownload]:
    """Connect the pod to the peer at `address`, or with `is_accepted` the reverse.

    The listener has `port`, or else any. `prepare` sets socket options.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with contextlib.ExitStack() as stack:
        ends = []
        for namespace in (pod, peer) if is_accepted else (peer, pod):
            with namespace.entered():
                end = stack.enter_context(socket.socket(family))
            end.settimeout(_TIMEOUT_S)
            end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 200_000)
            prepare(end)
            ends.append(end)
        listener, client = ends
        if port:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.bind(("", port))
        listener.listen()
        client.connect((address, listener.getsockname()[1]))
        server = stack.enter_context(listener.accept()[0])
        listener.close()
        server.settimeout(_TIMEOUT_S)
        yield CheckedDownload(client, server) if is_accepted else CheckedDownload(server, client)
