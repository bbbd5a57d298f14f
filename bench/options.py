"""Benchmark options and terminal output."""

from __future__ import annotations

import sys
import traceback
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from netqos.cli.output.format import safe


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Repetition counts. A figure is the median of `runs` measurements.

    `minutes` sets the length of the long-running benchmarks; None selects each one's default.
    """

    runs: int = 3
    onsets: int = 10
    kills: int = 200
    reconnects: int = 1000
    minutes: int | None = None


@cache
def congestions() -> tuple[str, ...]:
    """Return those of cubic and bbr that this kernel offers."""
    path = Path("/proc/sys/net/ipv4/tcp_available_congestion_control")
    available = path.read_text(encoding="ascii").split()
    return tuple(name for name in ("cubic", "bbr") if name in available)


def say(text: str) -> None:
    """Print a progress line to stderr."""
    print_error(f"  {text}")


def print_error(text: object) -> None:
    """Print a message to stderr, with control characters escaped."""
    for line in str(text).split("\n"):
        print(safe(line), file=sys.stderr, flush=True)


def print_result(text: str) -> None:
    """Print results to stdout, escaping control characters from third-party adapters and result files."""
    for line in text.split("\n"):
        print(safe(line))


def trace() -> None:
    """Print the current exception's traceback to stderr."""
    print_error(traceback.format_exc().rstrip("\n"))
