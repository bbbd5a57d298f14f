"""Benchmark options and terminal output."""

from __future__ import annotations

import sys
import traceback
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import TypeVar

from netqos.cli.output.format import safe
from netqos.errors import Rejected

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Repetition counts. A figure is the median of `runs` measurements.

    `minutes` sets the length of `kube-outage`; None selects its default. `cases` holds the
    patterns of `--case`, and `base` is the commit to compare with, if one was named. `windows` draws its seeds
    from `first_seed` on.
    """

    runs: int = 3
    onsets: int = 10
    minutes: int | None = None
    cases: tuple[str, ...] = ()
    base: str | None = None
    first_seed: int = 0

    def chosen(self, cases: Iterable[T]) -> list[T]:
        """Return the cases whose text contains one of the patterns, or all of them without a pattern.

        Raises `Rejected` if none is left.
        """
        known = list(cases)
        chosen_cases = [
            case
            for case in known
            if not self.cases or any(fnmatchcase(str(case), f"*{pattern}*") for pattern in self.cases)
        ]
        if not chosen_cases:
            raise Rejected(
                f"no case matches {' or '.join(map(repr, self.cases))}",
                subject="--case",
                hint=f"give a part of one of these: {'; '.join(map(str, known))}",
            )
        return chosen_cases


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
