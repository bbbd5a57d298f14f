"""Bulk TCP flows that the kernel keeps running while their process waits for a CPU.

On a rig's short path, a send buffer grows to only about 10 ms of data, and a receiver that is late to read delays its
ACKs. So on a busy machine iperf3 leaves its share unused, which looks like a fault of the shaper.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import select
import socket
import struct
from pathlib import Path

from netqos.rig.namespaces import NamespaceHandle
from netqos.rig.processes import Call

_SEND_BYTES = 8 << 20
"""For all of a flow's streams together, because full buffers count against the host's tcp_mem."""
_RECEIVE_BYTES = 4 << 20
_CHUNK_BYTES = 1 << 18
_PAUSE_S = 0.01
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_CONGESTION = ("cubic", "bbr", "reno")


class BufferedFlow:
    """Parallel connections whose buffers one process fills and empties. It can start again after a stop."""

    def __init__(self, sender: NamespaceHandle, receiver: NamespaceHandle, *, streams: int) -> None:
        """Size the buffers of all new TCP sockets at both ends. SO_SNDBUF would be capped by the host's sysctl."""
        send_bytes = _SEND_BYTES // streams
        sender.set_sysctls({"net/ipv4/tcp_wmem": f"4096 {send_bytes} {send_bytes}"})
        receiver.set_sysctls({"net/ipv4/tcp_rmem": f"4096 {_RECEIVE_BYTES} {_RECEIVE_BYTES}"})
        self._sender = sender
        self._receiver = receiver
        self._streams = streams
        self._congestion = _congestion()
        self._call: Call[None] | None = None

    @property
    def pid(self) -> int:
        """The ID of the process that holds both ends."""
        assert self._call is not None
        return self._call.pid

    def start(self, *, wait_s: float | None = None) -> None:
        """Start the flow unless it is running. Return once its buffers are filled, it has failed, or after `wait_s`."""
        if self._call is not None:
            return
        reader, writer = os.pipe()
        self._call = self._sender.fork(self._transfer, writer)
        os.close(writer)
        with os.fdopen(reader, "rb") as started:
            select.select([started], [], [], wait_s)

    def check(self) -> None:
        """Raise the error that ended the flow, if any."""
        if self._call is not None and self._call.has_ended:
            self._call.result()

    def stop(self) -> None:
        """Reset the connections, which discards their buffers."""
        if self._call is not None:
            self._call.kill()
            self._call = None

    def _transfer(self, started: int) -> None:
        os.setsid()  # the scheduler shares the CPUs among sessions (autogroup in sched(7))
        payload = os.memfd_create("payload")
        os.write(payload, bytes(_CHUNK_BYTES))
        sink = mmap.mmap(-1, _RECEIVE_BYTES)
        with socket.create_server((self._sender.address, 0)) as listener:
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, self._congestion.encode())
            connections = [self._connect(listener) for _ in range(self._streams)]
        sending_ends = [sending for sending, _ in connections]
        for sending in sending_ends:
            _fill(sending, payload)
        os.close(started)
        while True:
            for sending, receiving in connections:
                _fill(sending, payload)
                with contextlib.suppress(BlockingIOError):
                    receiving.recv_into(sink, 0, socket.MSG_TRUNC)  # which discards without copying
            select.select([], sending_ends, [], _PAUSE_S)

    def _connect(self, listener: socket.socket) -> tuple[socket.socket, socket.socket]:
        """Return the sending and the receiving end of a new connection."""
        with self._receiver.entered():
            receiving = socket.create_connection(listener.getsockname())
        # Below this mark, unread data delays no ACK (__tcp_ack_snd_check in net/ipv4/tcp_input.c).
        receiving.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, _RECEIVE_BYTES // 2)
        sending, _ = listener.accept()
        for end in (sending, receiving):
            end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            end.settimeout(0)
        return sending, receiving


def _fill(sending: socket.socket, payload: int) -> None:
    with contextlib.suppress(BlockingIOError):
        for _ in range(_RECEIVE_BYTES // _CHUNK_BYTES):
            os.sendfile(sending.fileno(), payload, 0, _CHUNK_BYTES)


def _congestion() -> str:
    """Pick the first preferred congestion control that the kernel has; reno is always available."""
    path = Path("/proc/sys/net/ipv4/tcp_available_congestion_control")
    available = path.read_text(encoding="ascii").split()
    return next(name for name in _CONGESTION if name in available)
