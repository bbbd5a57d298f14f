"""Read tick lateness from the daemon's metrics, and measure a sleeping process as a baseline."""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
import time
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from netqos.rig.node import Rig

PORT = 9469
LATE_S = 0.005
METRICS = {"listen": f"127.0.0.1:{PORT}"}

_BUCKET = re.compile(r'^netqos_tick_lateness_seconds_bucket\{le="([^"]+)"\} (\S+)$', re.MULTILINE)
_SLEEPER = """
import sys, time
due = time.monotonic()
with open(sys.argv[1], "w", buffering=1) as file:
    while True:
        due = max(due + 0.02, time.monotonic())
        time.sleep(max(0.0, due - time.monotonic()))
        now = time.monotonic()
        print(now, now - due, file=file)
"""

Buckets = Mapping[float, float]
"""Cumulative tick counts by upper bound on lateness, in seconds."""


def buckets(rig: Rig) -> Buckets:
    """Scrape the lateness histogram."""
    return {float(bound): float(count) for bound, count in _BUCKET.findall(rig.node.call(_scrape))}


def since(before: Buckets, now: Buckets) -> Buckets:
    """Return the difference between two histograms."""
    return {bound: now[bound] - before[bound] for bound in now}


def ticks(counts: Buckets) -> int:
    """Return the total number of ticks."""
    return int(counts[float("inf")])


def over_percent(counts: Buckets) -> float:
    """Return the percentage of ticks that were more than 5 ms late."""
    return 100 * (ticks(counts) - counts[LATE_S]) / max(ticks(counts), 1)


def percentile_s(counts: Buckets, percent: float) -> float:
    """Estimate a percentile as Prometheus does: linear within a bucket, capped at the last finite bound."""
    bounds = sorted(counts)
    rank = percent / 100 * counts[bounds[-1]]
    index = bisect_left([counts[bound] for bound in bounds], rank)
    lower, below = (bounds[index - 1], counts[bounds[index - 1]]) if index else (0.0, 0.0)
    upper = bounds[index]
    if upper == float("inf"):
        return lower
    return lower + (upper - lower) * (rank - below) / max(counts[upper] - below, 1)


class Sleeper:
    """A process that wakes every 20 ms and logs its lateness."""

    def __init__(self, path: Path) -> None:
        """Start the process, which logs to `path`."""
        self._path = path
        self._process = subprocess.Popen([sys.executable, "-c", _SLEEPER, str(path)])

    @property
    def pid(self) -> int:
        """The process ID."""
        return self._process.pid

    def late_s(self, start_s: float, end_s: float) -> list[float]:
        """Return the lateness of each wake-up between two timestamps."""
        lines = [line.split() for line in self._path.read_text(encoding="ascii").splitlines()[:-1]]
        return [float(late_s) for at_s, late_s in lines if start_s <= float(at_s) <= end_s]

    def end(self) -> None:
        """Kill the process."""
        self._process.kill()
        self._process.wait()


@contextmanager
def sleeper() -> Iterator[Sleeper]:
    """Run a `Sleeper` for the duration of the block."""
    with tempfile.TemporaryDirectory() as folder:
        running_sleeper = Sleeper(Path(folder) / "late")
        try:
            yield running_sleeper
        finally:
            running_sleeper.end()


def watched(rig: Rig, seconds: float, sleeps: Sleeper) -> tuple[Buckets, list[float]]:
    """Wait `seconds`, and return that period's tick histogram and sleeper lateness."""
    before = buckets(rig)
    began_s = time.monotonic()
    time.sleep(seconds)
    ended_s = time.monotonic()
    after = buckets(rig)
    return since(before, after), sleeps.late_s(began_s, ended_s)


def _scrape() -> str:
    import urllib.request  # noqa: PLC0415 - in the child only

    with urllib.request.urlopen(f"http://127.0.0.1:{PORT}/metrics", timeout=10) as response:
        return str(response.read().decode())
