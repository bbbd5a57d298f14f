"""The kinds of job that a pod runs. Each is a context manager that takes the rig and the pod's name."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator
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
_READ_PAUSE_S = 0.01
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
def slow_reader(rig: Rig, pod: str) -> Iterator[None]:
    """Download with a pause after each read, at about 100 Mbit/s."""
    with rig.wire.entered():
        listener = socket.create_server((rig.wire.address, 0))

    def send() -> None:
        connection = listener.accept()[0]
        while True:
            connection.sendall(bytes(_READ_BYTES))

    def read() -> None:
        connection = socket.create_connection(listener.getsockname())
        for _ in range(round(_MAX_S / _READ_PAUSE_S)):
            connection.recv(_READ_BYTES)
            time.sleep(_READ_PAUSE_S)

    with listener:
        calls = [rig.wire.fork(send), rig.pod(pod).fork(read)]
    try:
        yield
    finally:
        for call in calls:
            call.kill()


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
