"""loop-cost: CPU use of the control loop and of the whole daemon, with 0, 100 and 500 workloads.

The baseline is a process that only wakes up as often as the loop does.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench import crowd
from bench.cost import cpu_s
from bench.figures import Figure, at_most, number
from bench.options import Options, say
from bench.shapers import Case, M, running
from netqos.model.levels import Level
from netqos.rig.analysis import median
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic

_PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2}
_CASE = Case(total_bps=200 * M, pods=_PODS)
_COUNTS = (0, 100, 500)
_WATCH_S = 15.0
_LOOP = "netqos-loop-tc"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Cost:
    percent: float
    loop_percent: float
    ticks_a_second: float
    late_p99_ms: float
    waker_percent: float


def loop_cost(options: Options) -> list[Figure]:
    """Measure the loop's thread and the whole process for 15 s, idle and with contention in both directions."""
    figures: list[Figure] = []
    for count in _COUNTS:
        idle, busy = zip(*(_measure(count) for _ in range(options.runs)), strict=True)
        figures += _figures(f"{count} pods, idle", idle, target_percent=2.5)
        figures += _figures(f"{count} pods, in contention", busy, target_percent=8)
    return figures


def _measure(count: int) -> tuple[_Cost, _Cost]:
    with Rig(pods=(*_PODS, crowd.NAME)) as rig:
        crowd.add_devices(rig, count)
        document = _CASE.config(rig)
        document["workloads"] += crowd.workloads(count)
        with running(rig, document) as daemon:
            time.sleep(2)
            say(f"loop-cost: {count} pods, {_WATCH_S:.0f} s idle")
            idle = _watch(daemon, waking_every_s=0.05)
            traffic = Traffic(rig)
            for name in _PODS:
                traffic.tcp(name).start()
                traffic.tcp(name, towards_pod=True).start()
            time.sleep(1)
            say(f"loop-cost: {count} pods, {_WATCH_S:.0f} s in contention in both directions")
            busy = _watch(daemon, waking_every_s=0.02)
            traffic.stop()
    return idle, busy


def _figures(what: str, costs: Sequence[_Cost], *, target_percent: float) -> Iterator[Figure]:
    ticks = median([one.ticks_a_second for one in costs])
    late_ms = median([one.late_p99_ms for one in costs])
    yield Figure(
        bench="loop-cost",
        what=f"{what}: CPU of the loop",
        unit="% of a core",
        runs=tuple(one.loop_percent for one in costs),
        baseline=tuple(one.waker_percent for one in costs),
        baseline_name="only waking",
        note=f"{number(ticks)} ticks a second, lateness p99 {number(late_ms)} ms",
    )
    yield Figure(
        bench="loop-cost",
        what=f"{what}: CPU of the whole daemon",
        unit="% of a core",
        runs=tuple(one.percent for one in costs),
        target=at_most(target_percent),
    )


def _watch(daemon: Daemon, *, waking_every_s: float) -> _Cost:
    waker = subprocess.Popen(
        [sys.executable, "-S", "-c", f"import time\nwhile True: time.sleep({waking_every_s})"]
    )
    try:
        time.sleep(0.5)  # Leave the interpreter's start-up out of the measurement.
        ticks = _loop(daemon)["ticks"]  # first, so that this request is not measured
        before_s, own_s = cpu_s(daemon.pid), _thread_s(daemon.pid)
        start_s, waker_s = time.monotonic(), _run_s(waker.pid)
        time.sleep(_WATCH_S)
        after_s, own_after_s, waker_after_s = cpu_s(daemon.pid), _thread_s(daemon.pid), _run_s(waker.pid)
    finally:
        waker.kill()
        waker.wait()
    loop, elapsed_s = _loop(daemon), time.monotonic() - start_s
    made = loop["ticks"] - ticks
    return _Cost(
        percent=100 * (after_s - before_s) / elapsed_s,
        loop_percent=100 * (own_after_s - own_s) / elapsed_s,
        ticks_a_second=made / elapsed_s,
        late_p99_ms=1000 * loop["late_p99_s"],
        waker_percent=100 * (waker_after_s - waker_s) / elapsed_s,
    )


def _loop(daemon: Daemon) -> Mapping[str, float]:
    loop: Mapping[str, float] = daemon.client.get("/v1/status")["loop"]
    return loop


def _thread_s(pid: int) -> float:
    """Return the CPU time of the loop's thread."""
    for task in Path(f"/proc/{pid}/task").iterdir():
        if _LOOP.startswith((task / "comm").read_text(encoding="ascii").strip()):
            return _run_s(int(task.name))
    raise LookupError(f"netqosd has no thread {_LOOP}")


def _run_s(task: int) -> float:
    """Return a thread's CPU time in seconds, with nanosecond resolution."""
    return int(Path(f"/proc/{task}/schedstat").read_text(encoding="ascii").split()[0]) / 1e9
