"""streams: tick lateness and daemon CPU use while clients read every tick.

`python -m bench.agent_cost.streams SOCKET TARGET COUNT [stops]` runs the readers in a separate process.
"""

from __future__ import annotations

import selectors
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.harness.figures import Figure
from bench.harness.options import Options, say
from bench.harness.process_cost import cpu_s
from bench.harness.shapers import Case, running_daemon
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from netqos.testing.states import M

_PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2}
_CASE = Case(total_bps=100 * M, pods=_PODS)
_WATCH_S = 6.0
_NO_READERS = "no readers"
_READERS: dict[str, Sequence[tuple[str, int, str]]] = {
    _NO_READERS: (),
    "10 read the stream": (("/v1/stream", 10, ""),),
    "10 read the stream, 1 records": (("/v1/stream", 10, ""), ("/v1/record", 1, "")),
    "10 opened the stream and stopped reading": (("/v1/stream", 10, "stops"),),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Turn:
    late_p99_ms: float
    late_max_ms: float
    percent: float
    ticks_a_second: float


def streams(options: Options) -> list[Figure]:
    """Measure under contention in both directions. Each turn has a new daemon, so its statistics start at zero."""
    results: dict[str, list[_Turn]] = {what: [] for what in _READERS}
    with Rig(pods=tuple(_PODS)) as rig:
        traffic = Traffic(rig)
        for name in _PODS:
            traffic.tcp(name).start()
            traffic.tcp(name, towards_pod=True).start()
        for turn in range(options.runs):
            for what in _READERS:
                say(f"streams: turn {turn + 1}, {what}")
                results[what].append(_turn(rig, what))
        traffic.stop()
    return [
        figure for what, turns in results.items() for figure in _figures(what, turns, results[_NO_READERS])
    ]


def _turn(rig: Rig, what: str) -> _Turn:
    with running_daemon(rig, _CASE) as daemon, ExitStack() as stack:
        time.sleep(1)
        for target, count, more in _READERS[what]:
            stack.enter_context(_reading(daemon, target, count, more))
        before_s = cpu_s(daemon.pid)
        start_s = time.monotonic()
        ticks = daemon.client.get("/v1/status")["loop"]["ticks"]
        time.sleep(_WATCH_S)
        loop = daemon.client.get("/v1/status")["loop"]
        elapsed_s = time.monotonic() - start_s
        return _Turn(
            late_p99_ms=1000 * loop["late_p99_s"],
            late_max_ms=1000 * loop["late_max_s"],
            percent=100 * (cpu_s(daemon.pid) - before_s) / elapsed_s,
            ticks_a_second=(loop["ticks"] - ticks) / elapsed_s,
        )


@contextmanager
def _reading(daemon: Daemon, target: str, count: int, more: str) -> Iterator[None]:
    words = [str(daemon.paths.socket), target, str(count), more]
    command = [sys.executable, "-m", "bench.agent_cost.streams", *filter(None, words)]
    with subprocess.Popen(command) as process:
        yield
        process.kill()


def _figures(what: str, turns: Sequence[_Turn], baseline: Sequence[_Turn]) -> Iterator[Figure]:
    for name, unit, attribute in (
        ("tick lateness p99", "ms", "late_p99_ms"),
        ("tick lateness max", "ms", "late_max_ms"),
        ("CPU of the daemon", "% of a core", "percent"),
        ("ticks", "a second", "ticks_a_second"),
    ):
        yield Figure(
            bench="streams",
            what=f"{what}: {name}",
            unit=unit,
            runs=tuple(getattr(sock, attribute) for sock in turns),
            baseline=() if what == _NO_READERS else tuple(getattr(sock, attribute) for sock in baseline),
            baseline_name="" if what == _NO_READERS else _NO_READERS,
        )


def _read(path: Path, target: str, count: int, *, stops: bool) -> None:
    """Open `count` streams and read them until killed. With `stops`, never read."""
    selector = selectors.DefaultSelector()
    for _ in range(count):
        sock = socket.socket(socket.AF_UNIX)
        sock.connect(str(path))
        sock.sendall(f"GET {target} HTTP/1.0\r\nHost: netqos\r\n\r\n".encode())
        selector.register(sock, selectors.EVENT_READ)
    while stops:
        time.sleep(60)
    while ready := selector.select():
        for key, _ in ready:
            assert isinstance(key.fileobj, socket.socket)
            if not key.fileobj.recv(1 << 16):
                selector.unregister(key.fileobj)


if __name__ == "__main__":
    _read(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), stops=sys.argv[4:] == ["stops"])
