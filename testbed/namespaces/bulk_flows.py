"""Many bulk TCP flows in one process. Starting iperf3 for each would take most of a test's time in the emulator."""

import collections
import contextlib
import functools
import itertools
import select
import socket
import struct
import time

from netqos.rig.processes import Call

_CHUNK = bytes(1 << 16)
_PAUSE_S = 0.005
"""Waking up for each packet would saturate an emulated CPU. The socket buffers outlast this pause."""
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_TCP_INFO = struct.Struct("=16xI8xI88xQ")  # tcpi_snd_mss, tcpi_sacked and tcpi_bytes_acked
_HEADER_BYTES = 66  # Ethernet, IPv4, and TCP with timestamps


class BulkFlows:
    """A context manager for TCP connections between namespaces."""

    def __init__(self, congestion="cubic"):
        self._congestion = congestion.encode()
        self._stack = contextlib.ExitStack()
        self._ports = itertools.count(6000)
        self._senders = []
        self._receivers = []
        self._counted = []

    def __enter__(self):
        return self

    def __exit__(self, *_problem):
        self._stack.close()

    def connect(self, source, sink, *, family, streams=1):
        """Open connections from `source` to `sink`, and return their destination port."""
        return self.open(source, sink, sink.address if family == 4 else sink.address6, streams=streams)

    def open(self, client, server, address, *, port=None, streams=1, is_download=False):
        """Connect to an address that leads to `server`, and return the port. In a download, the server sends."""
        port = port or next(self._ports)
        is_ipv6 = ":" in address
        with server.entered():
            listener = socket.create_server(("", port), family=socket.AF_INET6 if is_ipv6 else socket.AF_INET)
        with listener:
            for _ in range(streams):
                with client.entered():
                    near = self._stack.enter_context(socket.create_connection((address, port), timeout=10))
                far = self._stack.enter_context(listener.accept()[0])
                sender, receiver = (far, near) if is_download else (near, far)
                sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, self._congestion)
                for end in (sender, receiver):
                    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                    end.setblocking(False)
                self._senders.append(sender)
                self._receivers.append(receiver)
                self._counted.append((port, sender, _HEADER_BYTES + 20 * is_ipv6))
        return port

    def received(self):
        """Return the bytes that the receivers have acknowledged, by port, with the headers of full Ethernet frames.

        Selective ACKs count too. Bytes in order stand still for a round trip after each loss and then jump, which
        moves up to a tenth of a second's traffic from one window of a measurement to the next.
        """
        bytes_by_port = collections.Counter()
        for port, sender, header_bytes in self._counted:
            info = sender.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            mss, sacked_segments, acked_bytes = _TCP_INFO.unpack(info)
            bytes_by_port[port] += (acked_bytes + sacked_segments * mss) * (1 + header_bytes / mss)
        return bytes_by_port

    def start(self):
        """Send on all connections."""
        self._stack.callback(Call(self._pump).kill)

    def start_bursts(self, size, *, every_s):
        """Send `size` bytes on all connections at once, again and again."""
        for sender in self._senders:
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * size)
        self._stack.callback(Call(lambda: self._burst(bytes(size), every_s)).kill)

    def _burst(self, message, every_s):
        while True:
            for sender, receiver in zip(self._senders, self._receivers, strict=True):
                with contextlib.suppress(BlockingIOError):
                    receiver.recv(2 * len(message))
                with contextlib.suppress(BlockingIOError):
                    sender.send(message)
            time.sleep(every_s)

    def _pump(self):
        while True:
            time.sleep(_PAUSE_S)
            readable, writable, _ = select.select(self._receivers, self._senders, [])
            for receiver in readable:
                receiver.recv(len(_CHUNK))
            for sender in writable:
                with contextlib.suppress(BlockingIOError):
                    sender.send(_CHUNK)


@contextlib.contextmanager
def duplex_flow(client, server, *, receive_buffer_bytes=None):
    """Send in both directions of one connection, as fast as TCP allows, and yield the client's socket."""
    with contextlib.ExitStack() as stack:
        with server.entered():
            listener = stack.enter_context(socket.create_server((server.address, 0)))
        with client.entered():
            near = stack.enter_context(socket.create_connection(listener.getsockname()))
        far = stack.enter_context(listener.accept()[0])
        if receive_buffer_bytes:
            near.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer_bytes)
        for end in (near, far):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"cubic")
            end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            stack.callback(Call(functools.partial(_send_forever, end)).kill)
            stack.callback(Call(functools.partial(_discard, end)).kill)
        yield near


def _send_forever(connection):
    while True:
        connection.sendall(_CHUNK)


def _discard(connection):
    while connection.recv(len(_CHUNK), socket.MSG_WAITALL):
        pass
