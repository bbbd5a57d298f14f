"""memory: the daemon's resident memory. Also provides the CPU and memory readers of other benchmarks."""

from __future__ import annotations

import time
from pathlib import Path

from bench.figures import Figure, at_most
from bench.options import Options
from bench.shapers import Case, M
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig

_PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2}
_CASE = Case(total_bps=200 * M, pods=_PODS)


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process's threads in seconds. /proc/PID/stat has it only in steps of 10 ms."""
    # A process's clock, as clock_getcpuclockid(3) returns it.
    return time.clock_gettime(~pid << 3 | 2)


def memory(options: Options) -> list[Figure]:
    """Measure RSS with both backends and three workloads, after status and metrics requests."""
    figures = []
    for _ in range(options.runs):
        with Rig(pods=tuple(_PODS)) as rig:
            document = {
                **_CASE.config(rig, backends=("tc", "terway")),
                "backendOptions": {"terway": {"folder": str(rig.folder / "terway")}},
                "metrics": {"listen": "127.0.0.1:9469"},
            }
            daemon = Daemon(rig, document)
            daemon.start()
            for _ in range(5):
                daemon.client.get("/v1/status")
                rig.node.call(_scrape)
                time.sleep(1)
            figures.append(resident_mib(daemon.pid))
            daemon.kill()
    return [
        Figure(
            bench="memory",
            what="RSS, tc and terway, 3 workloads, status and metrics",
            unit="MiB",
            runs=tuple(figures),
            target=at_most(120),
        )
    ]


def _scrape() -> None:
    import urllib.request  # noqa: PLC0415 - in the child only

    with urllib.request.urlopen("http://127.0.0.1:9469/metrics", timeout=5) as response:
        response.read()


def resident_mib(pid: int) -> float:
    """Return a process's RSS in MiB."""
    lines = Path(f"/proc/{pid}/status").read_text(encoding="ascii").splitlines()
    return int(next(line for line in lines if line.startswith("VmRSS:")).split()[1]) / 1024
