"""Polling helpers for tests with real processes and real traffic. Only a `serial` test may shorten the deadline."""

from __future__ import annotations

import time
from collections.abc import Callable

from netqos.rig.daemon import DEADLINE_S

_LONGEST_PAUSE_S = 0.2


def pause(seconds: float) -> None:
    """Sleep while traffic flows. Blocking a test's event loop is harmless here."""
    time.sleep(seconds)


def eventually(check: Callable[[], object], timeout_s: float = DEADLINE_S, *, pause_s: float = 0.02) -> bool:
    """Poll until `check` is true. Return False on timeout.

    A check often costs a request or a process, so the pause grows from `pause_s` with the time already waited.
    """
    began_s = time.monotonic()
    while not check():
        waited_s = time.monotonic() - began_s
        if waited_s >= timeout_s:
            return False
        time.sleep(max(pause_s, min(waited_s / 10, _LONGEST_PAUSE_S, timeout_s - waited_s)))
    return True


def wait_until(check: Callable[[], object], timeout_s: float = DEADLINE_S) -> None:
    """Poll until `check` is true. Raise AssertionError on timeout."""
    assert eventually(check, timeout_s), f"not within {timeout_s:.0f} s"
