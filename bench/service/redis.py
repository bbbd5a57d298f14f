"""A Redis server in the pod `redis`, and its clients on the far side of the line."""

from __future__ import annotations

import csv
import shutil
import socket
import time
from collections.abc import Generator
from contextlib import closing

from netqos.errors import Unsupported
from netqos.rig.node import Rig
from netqos.rig.probes import Delays
from testbed.waiting import wait_until

POD = "redis"
_PORT = 6379


def start(rig: Rig, *value_bytes: int) -> int:
    """Start a server with one value of each size, and return its process id.

    Debian's redis-server adds only this link, and a running service.
    """
    program = shutil.which("redis-check-rdb")
    server = rig.folder / "redis-server"
    pod = rig.pod(POD)
    if program is None:
        raise Unsupported("Redis is not installed", hint="apt-get install redis-tools")
    server.symlink_to(program)
    process = pod.popen(
        [str(server), "--bind", pod.address, "--protected-mode", "no", "--save", "", "--dir", str(rig.folder)]
    )
    wait_until(lambda: rig.wire.run(["redis-cli", "-h", pod.address, "ping"], check=False).returncode == 0)
    for size in value_bytes:
        time_once(rig, write(size))
    return process.pid


def read(size: int) -> bytes:
    """Encode a request for the value of this size."""
    return _command(b"get", b"%d" % size)


def write(size: int) -> bytes:
    """Encode a request that stores the value of this size."""
    return _command(b"set", b"%d" % size, bytes(size))


def time_once(rig: Rig, request: bytes) -> float:
    """Return the seconds until the last byte of the response. redis-benchmark stops its clock at the first."""
    with closing(round_trips(rig, request)) as trips:
        return next(trips)


def time_requests(rig: Rig, request: bytes, *, pause_s: float, until_s: float) -> Delays:
    """Repeat a request on one connection until a monotonic time, and time each as `time_once` does."""
    answered = {}
    with closing(round_trips(rig, request)) as trips:
        while (sent_s := time.monotonic()) < until_s:
            answered[sent_s] = next(trips)
            time.sleep(pause_s)
    return Delays(seconds=tuple(answered.values()), sent_at_s=tuple(answered))


def benchmark(
    rig: Rig, size: int, *, requests: int, clients: int = 4, cpu: int | None = None
) -> dict[str, float]:
    """Read a value with redis-benchmark, on one `cpu` or on any, and return its figures by name."""
    command = f"redis-benchmark -h {rig.pod(POD).address} -n {requests} -c {clients} --csv get {size}"
    if cpu is not None:
        command = f"taskset --cpu-list {cpu} {command}"
    (row,) = csv.DictReader(rig.wire.run(command.split(), timeout_s=300).stdout.splitlines())
    return {name: float(value) for name, value in row.items() if name != "test"}


def _command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def round_trips(rig: Rig, request: bytes) -> Generator[float, None, None]:
    """Send the request on one connection for each item that is taken, and yield its seconds."""
    with rig.wire.entered():
        client = socket.create_connection((rig.pod(POD).address, _PORT), timeout=30)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with client, client.makefile("rb") as response:
        while True:
            start_s = time.monotonic()
            client.sendall(request)
            if (head := response.readline()).startswith(b"$"):
                response.read(int(head[1:]) + len(b"\r\n"))
            yield time.monotonic() - start_s
