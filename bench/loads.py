"""Traffic patterns for the `onsets` benchmark. Each implements `netqos.rig.traffic.Flow`."""

from __future__ import annotations

import contextlib
import selectors
import socket
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from netqos.model.levels import Direction
from netqos.rig.namespaces import Namespace
from netqos.rig.node import Rig
from netqos.rig.processes import Call
from netqos.rig.traffic import Datagrams, Flow, Traffic

BURST_S, BURST_EVERY_S = 0.2, 1.0
SHORT_FLOWS, SHORT_AT_ONCE = 200, 16
MANY = 64
_FLOOD = 1.5
_SEND_BUFFER = 1 << 17
"""Small, so that little data remains queued when a burst ends."""

_PORT = 7300


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadSpec:
    """The parameters of a load. `share_bps` is the level's guarantee and `total_bps` the link capacity."""

    rig: Rig
    traffic: Traffic
    pod: str
    direction: Direction
    share_bps: int
    total_bps: int

    @property
    def ends(self) -> tuple[Namespace, Namespace]:
        """The sender and the receiver."""
        pod, wire = self.rig.pod(self.pod), self.rig.wire
        return (pod, wire) if self.direction is Direction.TX else (wire, pod)


Load = Callable[[LoadSpec], Flow]


def one_flow(spec: LoadSpec) -> Flow:
    """Create one bulk TCP connection."""
    return spec.traffic.tcp(spec.pod, towards_pod=spec.direction is Direction.RX)


def many_flows(spec: LoadSpec) -> Flow:
    """Create 64 bulk TCP connections."""
    return spec.traffic.tcp(spec.pod, towards_pod=spec.direction is Direction.RX, streams=MANY)


def udp_flood(spec: LoadSpec) -> Flow:
    """Create a UDP flood at 1.5 times the link capacity."""
    datagrams = Datagrams(rate_bps=int(spec.total_bps * _FLOOD))
    return spec.traffic.udp(spec.pod, datagrams, towards_pod=spec.direction is Direction.RX)


def short_flows(spec: LoadSpec) -> Flow:
    """Create 200 TCP connections, 16 at a time, that last 2 s in total at the level's guarantee."""
    size = spec.share_bps // 8 * 2 // SHORT_FLOWS
    return _Child(spec, lambda address: _send_short(address, size))


def bursts(spec: LoadSpec) -> Flow:
    """Create one TCP connection that sends at full speed for 200 ms of each second."""
    return _Child(spec, _send_bursts)


class _Child:
    """A sender process and its receiver."""

    def __init__(self, spec: LoadSpec, work: Callable[[tuple[str, int]], None]) -> None:
        self._source, sink = spec.ends
        address = (sink.address, _PORT)
        with sink.entered():
            listener = socket.create_server(address, backlog=64)
        self._receiver: Call[None] = sink.fork(_receive_all, listener)
        listener.close()
        self._work = lambda: work(address)
        self._call: Call[None] | None = None

    def start(self) -> None:
        """Start sending."""
        self._call = self._source.fork(self._work)

    def stop(self) -> None:
        """Stop both processes."""
        for call in (self._call, self._receiver):
            if call is not None:
                call.kill()


def _send_bursts(address: tuple[str, int]) -> None:
    data = bytes(1 << 15)
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER)
        sock.connect(address)
        begin_s = time.monotonic()
        while True:
            while time.monotonic() < begin_s + BURST_S:
                sock.send(data)
            begin_s += BURST_EVERY_S
            time.sleep(max(0.0, begin_s - time.monotonic()))


def _send_short(address: tuple[str, int], size: int) -> None:
    data = bytes(size)
    with ThreadPoolExecutor(SHORT_AT_ONCE) as pool:
        for _ in range(SHORT_FLOWS):
            pool.submit(_send_one, address, data)


def _send_one(address: tuple[str, int], data: bytes) -> None:
    with contextlib.suppress(OSError), socket.create_connection(address) as sock:
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
        sock.recv(1)


def _receive_all(listener: socket.socket) -> None:
    """Discard the data of every connection, and close each at EOF."""
    with selectors.DefaultSelector() as selector:
        selector.register(listener, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select():
                if key.fileobj is listener:
                    selector.register(listener.accept()[0], selectors.EVENT_READ)
                else:
                    _receive(selector, key)


def _receive(selector: selectors.BaseSelector, key: selectors.SelectorKey) -> None:
    sock = key.fileobj
    assert isinstance(sock, socket.socket)
    with contextlib.suppress(OSError):
        if sock.recv(1 << 18):
            return
    selector.unregister(sock)
    sock.close()
