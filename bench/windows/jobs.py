"""The kinds of job that a pod runs. Each is a context manager that takes the rig and the pod's name."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from netqos.model.levels import Direction
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, UdpFlood
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_jobs

Work = Callable[[Rig, str], AbstractContextManager[object]]

_MAX_S = 300
_READ_BYTES = 128_000
_OBJECT_BYTES = 1_000_000
_SO_MAX_PACING_RATE = 47
_POOL = 500
_POOL_OBJECT_BYTES = 50_000


def transfers(*jobs: Job, max_flow_bps: int = 1_000_000_000) -> Work:
    """Return the work of running these jobs together."""
    return partial(_transfers, jobs, max_flow_bps)


def _transfers(
    jobs: tuple[Job, ...], max_flow_bps: int, rig: Rig, pod: str
) -> AbstractContextManager[object]:
    return batch_jobs([(job, [rig.pod(pod)]) for job in jobs], rig.wire, max_flow_bps=max_flow_bps)


def waking_pool(rig: Rig, pod: str) -> AbstractContextManager[object]:
    """Keep 500 connections idle, and fetch on all of them about once a second. All such pods do so together."""
    demand = open_loop.Demand(
        direction=Direction.RX,
        rate_bps=8 * _POOL * _POOL_OBJECT_BYTES,
        sizes={_POOL_OBJECT_BYTES: 1},
        fan_out=_POOL,
    )
    return open_loop.serving(demand, [rig.pod(pod)], rig.wire, seed=1, seconds=_MAX_S)


@contextmanager
def _one_connection(
    rig: Rig, pod: str, serve: Callable[[socket.socket], None], use: Callable[[socket.socket], None]
) -> Iterator[None]:
    """Run `serve` on the peer's end of a connection, and `use` on the pod's."""
    with rig.wire.entered():
        listener = socket.create_server((rig.wire.address, 0))
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"cubic")
    with listener:
        calls = [
            rig.wire.fork(lambda: serve(listener.accept()[0])),
            rig.pod(pod).fork(lambda: use(socket.create_connection(listener.getsockname()))),
        ]
    try:
        yield
    finally:
        for call in calls:
            call.kill()


def _discard(connection: socket.socket) -> None:
    sink = bytearray(_OBJECT_BYTES)
    while connection.recv_into(sink, 0, socket.MSG_TRUNC):
        pass


def paced_stream(rate_bps: int, *, chunk_bytes: int | None = None) -> Work:
    """Return a download whose server writes a chunk at a time, or else has the kernel pace single packets."""
    return partial(_paced_stream, rate_bps, chunk_bytes)


def _paced_stream(
    rate_bps: int, chunk_bytes: int | None, rig: Rig, pod: str
) -> AbstractContextManager[object]:
    def send(connection: socket.socket) -> None:
        if not chunk_bytes:
            connection.setsockopt(socket.SOL_SOCKET, _SO_MAX_PACING_RATE, rate_bps // 8)
        chunk = bytes(chunk_bytes or _READ_BYTES)
        for _ in range(_MAX_S * rate_bps // 8 // len(chunk)):
            connection.sendall(chunk)
            time.sleep(8 * (chunk_bytes or 0) / rate_bps)

    return _one_connection(rig, pod, send, _discard)


def serial_fetches(rig: Rig, pod: str, *, server_pause_s: float = 0) -> AbstractContextManager[object]:
    """Fetch 1 MB after 1 MB over one connection."""

    def answer(connection: socket.socket) -> None:
        while connection.recv(1):
            time.sleep(server_pause_s)
            connection.sendall(bytes(_OBJECT_BYTES))

    def fetch(connection: socket.socket) -> None:
        end_s = time.monotonic() + _MAX_S
        while time.monotonic() < end_s:
            connection.sendall(b"?")
            connection.recv(_OBJECT_BYTES, socket.MSG_WAITALL)

    return _one_connection(rig, pod, answer, fetch)


@contextmanager
def workers_with_a_slow_server(rig: Rig, pod: str) -> Iterator[None]:
    """Fetch objects over two connections, from a server that answers after 20 ms."""
    with serial_fetches(rig, pod, server_pause_s=0.02), serial_fetches(rig, pod, server_pause_s=0.02):
        yield


def swaps(message_bytes: int) -> Work:
    """Return the work of an all-reduce: both ends send a message at once, and go on when they have the other's."""
    return partial(_swaps, message_bytes)


def _swaps(message_bytes: int, rig: Rig, pod: str) -> AbstractContextManager[object]:
    def swap(connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        message = bytes(message_bytes)
        with ThreadPoolExecutor(1) as sender:
            while True:
                sending = sender.submit(connection.sendall, message)
                connection.recv(message_bytes, socket.MSG_WAITALL)
                sending.result()

    return _one_connection(rig, pod, swap, swap)


@contextmanager
def misread_scale(rig: Rig, pod: str, *, scale: int = 8) -> Iterator[None]:
    """Let the pod offer a window scale of 10 in its SYNs, and the peer understand `scale`, as with SYN cookies."""
    rig.pod(pod).set_sysctls({"net/ipv4/tcp_rmem": f"4096 131072 {32 << 20}"})
    # The scale is the last of the 40 bytes of a Linux SYN's header. Nothing on the way verifies the checksum.
    with _rule_at_peer(rig, f"ip saddr {rig.pod(pod).address} tcp flags == syn @th,312,8 set {scale}"):
        yield


@contextmanager
def misreading_sender(rig: Rig, pod: str) -> Iterator[None]:
    """Download from a sender that takes every window for a quarter of its size."""
    with misread_scale(rig, pod), transfers(Job(2))(rig, pod):
        yield


def slow_reader(rig: Rig, pod: str) -> AbstractContextManager[object]:
    """Download with a pause after each read, at about 100 Mbit/s."""
    return _reader(rig, pod, read_bytes=_READ_BYTES, pause_s=0.01)


def pausing_reader(rig: Rig, pod: str) -> AbstractContextManager[object]:
    """Download, and stop reading for 30 ms after every 2 MB."""
    return _reader(rig, pod, read_bytes=2 * _OBJECT_BYTES, pause_s=0.03)


def _reader(rig: Rig, pod: str, *, read_bytes: int, pause_s: float) -> AbstractContextManager[object]:
    def send(connection: socket.socket) -> None:
        while True:
            connection.sendall(bytes(_READ_BYTES))

    def read(connection: socket.socket) -> None:
        for _ in range(round(_MAX_S / pause_s)):
            left_bytes = read_bytes
            while left_bytes:
                left_bytes -= len(connection.recv(min(left_bytes, _READ_BYTES)))
            time.sleep(pause_s)

    return _one_connection(rig, pod, send, read)


@contextmanager
def flood(rig: Rig, pod: str) -> Iterator[None]:
    """Receive 400 Mbit/s of UDP."""
    sender = UdpFlood(rig.wire, (rig.pod(pod).address, 9), Datagrams(rate_bps=400_000_000, segments=32))
    sender.start()
    try:
        yield
    finally:
        sender.stop()


@contextmanager
def endless_connections(rig: Rig, pod: str) -> Iterator[None]:
    """Download, and begin 2,000 connections a second that never end, because the peer drops their SYNs."""

    def connect() -> None:
        for _ in range(100 * _MAX_S):
            for _ in range(20):
                with socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as client:
                    client.connect_ex((rig.wire.address, 9))
            time.sleep(0.01)

    with _rule_at_peer(rig, "tcp dport 9 drop"), transfers(Job(2))(rig, pod):
        call = rig.pod(pod).fork(connect)
        try:
            yield
        finally:
            call.kill()


@contextmanager
def deaf_sender(rig: Rig, pod: str) -> Iterator[None]:
    """Download from a sender that takes every window for a large one."""
    rule = f"ip saddr {rig.pod(pod).address} tcp flags ack tcp window set 4000"
    with _rule_at_peer(rig, rule), transfers(Job(8))(rig, pod):
        yield


@contextmanager
def _rule_at_peer(rig: Rig, rule: str) -> Iterator[None]:
    rig.wire.run(["nft", f"table ip job {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}"])
    try:
        yield
    finally:
        rig.wire.run(["nft", "delete table ip job"])
