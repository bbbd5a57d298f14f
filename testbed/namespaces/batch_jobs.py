"""The traffic of batch jobs: long transfers, or objects that are fetched over a new connection each.

No payload is copied, so that hundreds of flows leave the CPU to the shaper, also in the emulator.
"""

import contextlib
import itertools
import math
import mmap
import os
import sched
import select
import socket
import struct
import time
from random import Random
from typing import NamedTuple

from netqos.rig.processes import Call

_CHUNK_BYTES = 1 << 18
_ENDLESS_BYTES = 1 << 50
_MAX_S = 300
_PAUSE_S = 0.002
"""Waking up for each packet would saturate an emulated CPU. Up to 1G a flow, the socket buffers outlast this pause."""
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


class Job(NamedTuple):
    """`flows` connections at a time. With `object_bytes`, each ends after that many, and another takes its place.

    `port` is the sender's, which needs a single sender. With `every_s`, the job works in bursts: its connections begin
    only at the multiples of that time on the monotonic clock.
    With a `seed`, the objects' sizes vary by half. A job that `is_lasting` keeps its connections.
    """

    flows: int
    congestion: str = "cubic"
    object_bytes: int | None = None
    is_upload: bool = False
    port: int = 0
    every_s: float = 0
    seed: int | None = None
    is_lasting: bool = False

    def next_burst_s(self, now_s):
        return math.ceil(now_s / self.every_s) * self.every_s


@contextlib.contextmanager
def batch_job(job, pods, peer):
    """Run the job between the pods, which share its flows, and a peer outside the node."""
    with batch_jobs([(job, pods)], peer):
        yield


@contextlib.contextmanager
def batch_jobs(jobs, peer, *, max_flow_bps=1_000_000_000):
    """Run several pairs of a job and its pods in one process, which can feed each flow with `max_flow_bps`.

    Provide a function that returns the bytes which all receivers have read.
    """
    received_bytes = memoryview(mmap.mmap(-1, 8)).cast("Q")
    pause_s = min(_PAUSE_S, 8 * _CHUNK_BYTES / max_flow_bps)
    call = Call(lambda: _Transfers(jobs, peer, received_bytes).run(pause_s))
    try:
        yield lambda: received_bytes[0]
    finally:
        call.kill()


class _Transfers:
    """Both ends of all connections. The receiver connects, and the sender starts once it has accepted."""

    def __init__(self, jobs, peer, received_bytes):
        self._received_bytes = received_bytes
        self._sizes = {job: _object_sizes(job) for job, _pods in jobs}
        self._unread_bytes = {}
        """What is left of the current object, by the receiver's address and port."""
        self._poll = select.epoll()
        self._handlers = {}
        self._connects = sched.scheduler()
        self._sink = bytearray(16 * _CHUNK_BYTES)
        self._source = os.memfd_create("payload")
        os.write(self._source, bytes(_CHUNK_BYTES))
        for job, pods in jobs:
            ends = [(pod, peer) if job.is_upload else (peer, pod) for pod in pods]
            routes = [(receiver, self._listen(sender, job)) for sender, receiver in ends]
            for receiver, address in itertools.islice(itertools.cycle(routes), job.flows):
                self._connect_when_due(receiver, address, job)

    def run(self, pause_s):
        end_s = time.monotonic() + _MAX_S
        while time.monotonic() < end_s:
            time.sleep(pause_s)
            next_connect_s = self._connects.run(blocking=False)
            for descriptor, _ in self._poll.poll(1 if next_connect_s is None else next_connect_s):
                with contextlib.suppress(BlockingIOError):
                    self._handlers[descriptor]()

    def _watch(self, connection, events, handler):
        connection.setblocking(False)
        self._handlers[connection.fileno()] = handler
        self._poll.register(connection, events)

    def _listen(self, sender, job):
        with sender.entered():
            listener = socket.create_server((sender.address, job.port), backlog=1024)
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, job.congestion.encode())
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 4 * _CHUNK_BYTES)

        def accept():
            while True:
                self._serve(listener.accept()[0], job)

        self._watch(listener, select.EPOLLIN, accept)
        return listener.getsockname()

    def _serve(self, connection, job):
        left_bytes = 0

        def send():
            nonlocal left_bytes
            if not left_bytes:
                if job.is_lasting:
                    connection.recv(1)
                    self._poll.modify(connection, select.EPOLLOUT)
                left_bytes = self._unread_bytes[connection.getpeername()] = next(self._sizes[job])
            while left_bytes:
                left_bytes -= os.sendfile(connection.fileno(), self._source, 0, min(left_bytes, _CHUNK_BYTES))
            if job.is_lasting:
                self._poll.modify(connection, select.EPOLLIN)
            else:
                connection.close()

        self._watch(connection, select.EPOLLIN if job.is_lasting else select.EPOLLOUT, send)

    def _connect_when_due(self, receiver, address, job):
        if job.every_s:
            start_s = job.next_burst_s(time.monotonic())
            self._connects.enterabs(start_s, 0, self._connect, (receiver, address, job))
        else:
            self._connect(receiver, address, job)

    def _connect(self, receiver, address, job):
        with receiver.entered():
            connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)

        def receive():
            new_bytes = connection.recv_into(self._sink, 0, socket.MSG_TRUNC)
            self._received_bytes[0] += new_bytes
            if not new_bytes:
                connection.close()
                self._connect_when_due(receiver, address, job)
            elif job.is_lasting:
                self._unread_bytes[connection.getsockname()] -= new_bytes
                if not self._unread_bytes[connection.getsockname()]:
                    connection.send(b"?")

        def ask_first():
            connection.send(b"?")
            self._handlers[connection.fileno()] = receive
            self._poll.modify(connection, select.EPOLLIN)

        if job.is_lasting:
            self._watch(connection, select.EPOLLOUT, ask_first)
        else:
            self._watch(connection, select.EPOLLIN, receive)
        connection.connect_ex(address)


def _object_sizes(job):
    random = Random(job.seed)
    while True:
        factor = 1 if job.seed is None else random.uniform(0.5, 1.5)
        yield round(factor * (job.object_bytes or _ENDLESS_BYTES))
