"""Read a process's CPU time and memory."""

from __future__ import annotations

import time
from pathlib import Path


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process's threads in seconds. /proc/PID/stat has it only in steps of 10 ms."""
    # A process's clock, as clock_getcpuclockid(3) returns it.
    return time.clock_gettime(~pid << 3 | 2)


def resident_mib(pid: int) -> float:
    """Return a process's RSS in MiB."""
    lines = Path(f"/proc/{pid}/status").read_text(encoding="ascii").splitlines()
    return int(next(line for line in lines if line.startswith("VmRSS:")).split()[1]) / 1024
