"""What a person may choose for a benchmark, and what this machine offers."""

from __future__ import annotations

import sys
import traceback
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from netqos.cli.output.format import safe


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """`runs`: how often each measurement is made (the median counts); the next three are how many of each.

    `minutes`: how long the outage and the quiet time are; None: as long as each claims.
    """

    runs: int = 3
    onsets: int = 10
    kills: int = 200
    reconnects: int = 1000
    minutes: int | None = None


@cache
def congestions() -> tuple[str, ...]:
    """The congestion controls to measure with, of those that this kernel has."""
    path = Path("/proc/sys/net/ipv4/tcp_available_congestion_control")
    available = path.read_text(encoding="ascii").split()
    return tuple(name for name in ("cubic", "bbr") if name in available)


def say(text: str) -> None:
    """Progress, for a person who waits."""
    talk(f"  {text}")


def talk(text: object) -> None:
    """For a person, on stderr; as `tell`."""
    for line in str(text).split("\n"):
        print(safe(line), file=sys.stderr, flush=True)


def tell(text: str) -> None:
    """The answer, on stdout; what adapters and result files of others put into it cannot steer the terminal."""
    for line in text.split("\n"):
        print(safe(line))


def trace() -> None:
    """The traceback of what is being handled, on stderr."""
    talk(traceback.format_exc().rstrip("\n"))
