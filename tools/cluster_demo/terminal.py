"""The demo's output."""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Callable

from testbed.waiting import eventually

_WIDTH = 110
_DEADLINE_S = 120


class DemoFailed(Exception):
    """The cluster did not do what the demo is about to claim."""


def heading(text: str) -> None:
    print(f"\n\033[1m{text}\033[0m" if sys.stdout.isatty() else f"\n{text}", flush=True)


def say(text: str) -> None:
    print(text, flush=True)


def quote(text: str) -> None:
    """Print a program's output, indented, with long lines wrapped."""
    for line in text.splitlines():
        print(textwrap.fill(line, _WIDTH, initial_indent="    ", subsequent_indent="      "), flush=True)


def wait_for(what: str, check: Callable[[], object]) -> None:
    if not eventually(check, _DEADLINE_S, pause_s=0.25):
        raise DemoFailed(f"waited {_DEADLINE_S} s for {what}")
