"""The services. Each runs in a pod, and its clients on the far side of the link time their requests."""

from __future__ import annotations

import multiprocessing
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from typing import NamedTuple

from bench.programs import servers
from bench.programs.commands import command
from bench.programs.data import Data
from bench.service import redis
from netqos.rig.node import Rig
from netqos.rig.probes import Delays
from netqos.rig.processes import CommandFailed

POD = redis.POD

_VALUE_BYTES = 1000
_REDIS_CLIENTS = 4
_REDIS_PAUSE_S = 0.01
_PGBENCH_LOAD = "--select-only --protocol=prepared --no-vacuum --client=16 --rate=300 --time=3600"

StopClients = Callable[[], Delays]
"""Ends the clients, and returns the times of all their requests."""

StartClients = Callable[[], StopClients]


class Service(NamedTuple):
    """A service, whose `serving` runs the server for the length of a block."""

    name: str
    serving: Callable[[Rig, Data], AbstractContextManager[StartClients]]


@contextmanager
def _redis(rig: Rig, _data: Data) -> Iterator[StartClients]:
    redis.start(rig, _VALUE_BYTES)
    yield partial(_start_redis_clients, rig)


def _start_redis_clients(rig: Rig) -> StopClients:
    stopping = multiprocessing.Event()

    def time_reads() -> dict[float, float]:
        answered = {}
        with closing(redis.round_trips(rig, redis.read(_VALUE_BYTES))) as trips:
            while not stopping.is_set():
                sent_s = time.monotonic()
                answered[sent_s] = next(trips)
                time.sleep(_REDIS_PAUSE_S)
        return answered

    def stop() -> Delays:
        stopping.set()
        requests = sorted(request for client in clients for request in client.result().items())
        sent_at_s, seconds = zip(*requests, strict=True)
        return Delays(seconds=seconds, sent_at_s=sent_at_s)

    clients = [rig.wire.fork(time_reads) for _ in range(_REDIS_CLIENTS)]
    return stop


@contextmanager
def _postgres(rig: Rig, data: Data) -> Iterator[StartClients]:
    with servers.postgres(rig.pod(POD), data.database) as url:
        yield partial(_start_pgbench, rig, url)


def _start_pgbench(rig: Rig, url: str) -> StopClients:
    prefix = rig.folder / "pgbench"
    pgbench = command("pgbench", *_PGBENCH_LOAD.split(), "--log", f"--log-prefix={prefix}", url)
    process = rig.wire.popen(pgbench, stderr=subprocess.PIPE)

    def stop() -> Delays:
        process.send_signal(signal.SIGALRM)  # the signal of its own --time, after which it completes its log
        _, errors = process.communicate(timeout=30)
        if process.returncode:
            raise CommandFailed(f"exit status {process.returncode}: {errors.decode()}", subject="pgbench")
        log = prefix.with_suffix(f".{process.pid}").read_text(encoding="ascii")
        return pgbench_delays(log, boot_s=time.time() - time.monotonic())

    return stop


def pgbench_delays(log: str, *, boot_s: float) -> Delays:
    """Parse pgbench's log of transactions. `boot_s` is the Unix time at which the monotonic clock was 0.

    With `--rate`, pgbench times a transaction from when it was due, and logs when it ended.
    """
    seconds = []
    sent_at_s = []
    for line in log.splitlines():
        _client, _number, taken_us, _script, ended_s, ended_us, _lag_us = map(int, line.split())
        seconds.append(taken_us / 1e6)
        sent_at_s.append(ended_s - boot_s + (ended_us - taken_us) / 1e6)
    return Delays(seconds=tuple(seconds), sent_at_s=tuple(sent_at_s))


REDIS = Service("Redis", _redis)
POSTGRES = Service("PostgreSQL", _postgres)
