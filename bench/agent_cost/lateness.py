"""lateness: tick lateness under CPU hogs, status readers, reconciles and debug logging.

Runs alternate between real-time scheduling and normal scheduling (without CAP_SYS_NICE). The baseline is a process
that only sleeps, running at the same time.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.agent_cost import tick_metrics
from bench.harness import crowd
from bench.harness.figures import Figure, at_most, number
from bench.harness.options import Options, say
from netqos.rig.analysis import percentile
from netqos.rig.daemon import Daemon, StatusClient
from netqos.rig.node import Rig
from netqos.runtime.loop.priority import SUSPEND_S

_PODS = 200
_WATCH_S = 15.0
_PAUSE_S = 0.1
_LOOP = {"interval": "10ms", "contendedInterval": "10ms"}
_ORDINARY = ["setpriv", "--bounding-set=-sys_nice", "--inh-caps=-sys_nice"]
_BUSY = "import os\nparent = os.getppid()\nwhile os.getppid() == parent:\n for _ in range(100000): pass"


class _Ordinary(Daemon):
    """A daemon that cannot use real-time scheduling."""

    @property
    def command(self) -> list[str]:
        return [*_ORDINARY, *super().command]


_KINDS: Mapping[str, type[Daemon]] = {"SCHED_RR": Daemon, "normal scheduling": _Ordinary}


def lateness(options: Options) -> list[Figure]:
    """Measure p50, p99 and p99.9 of tick lateness, at a 10 ms interval to get enough samples."""
    histograms: dict[str, list[tick_metrics.Buckets]] = {name: [] for name in _KINDS}
    slept: dict[str, list[float]] = {name: [] for name in _KINDS}
    for run in range(options.runs):
        for name, kind in _KINDS.items():
            say(f"lateness: {name}, run {run + 1}")
            counts, late_s = _measure(kind)
            histograms[name].append(counts)
            slept[name] += late_s
    return [figure for name in _KINDS for figure in _figures(name, histograms[name], slept[name])]


def _measure(kind: type[Daemon]) -> tuple[tick_metrics.Buckets, list[float]]:
    with ExitStack() as stack:
        rig = stack.enter_context(Rig(pods=(crowd.NAME,)))
        crowd.add_addresses(rig, _PODS)
        document = crowd.config(crowd.workloads(_PODS, limit=lambda place: f"{20 + place % 7}M"))
        more = {"metrics": tick_metrics.METRICS, "loop": _LOOP, "log": {"level": "debug"}}
        daemon = kind(rig, {**document, **more})
        daemon.start()
        stack.callback(daemon.kill)
        time.sleep(SUSPEND_S + 1)  # startup CPU use suspends real-time scheduling
        stack.enter_context(_disturbed(rig, daemon.paths.socket))
        sleeps = stack.enter_context(tick_metrics.sleeper())
        time.sleep(0.5)
        return tick_metrics.watched(rig, _WATCH_S, sleeps)


@contextmanager
def _disturbed(rig: Rig, socket: Path) -> Iterator[None]:
    """Run a busy loop per CPU, a reader of status and pods, and a stream of logged overrides."""
    busy = [subprocess.Popen([sys.executable, "-c", _BUSY]) for _ in range(os.cpu_count() or 1)]
    clients = [rig.node.fork(_read, socket), rig.node.fork(_change, socket)]
    try:
        yield
    finally:
        for call in clients:
            call.kill()
        for process in busy:
            process.kill()
            process.wait()


def _read(socket: Path) -> None:
    client = StatusClient(socket)
    while True:
        client.get("/v1/status")
        client.get("/v1/pods")
        time.sleep(_PAUSE_S)


def _change(socket: Path) -> None:
    client = StatusClient(socket)
    turn = 0
    while True:
        turn += 1
        client.put(f"/v1/overrides/workload:w{turn % _PODS}", {"egress": f"{30 + turn % 50}M", "ttl": "10m"})
        time.sleep(_PAUSE_S)


def _figures(
    name: str, histograms: Sequence[tick_metrics.Buckets], slept: Sequence[float]
) -> Iterator[Figure]:
    combined = {bound: sum(counts[bound] for counts in histograms) for bound in histograms[0]}
    over = f"{number(tick_metrics.over_percent(combined))} % of {tick_metrics.ticks(combined)} over 5 ms"
    is_realtime = name == next(iter(_KINDS))
    for percent in (50, 99, 99.9):
        yield Figure(
            bench="lateness",
            what=f"{name}: p{percent:g}",
            unit="ms",
            runs=tuple(1000 * tick_metrics.percentile_s(counts, percent) for counts in histograms),
            target=at_most(5) if is_realtime and percent == 99.9 else None,
            baseline=(1000 * percentile(slept, percent),),
            baseline_name="a process that only sleeps",
            note=over,
        )
