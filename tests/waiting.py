"""Polling helpers for tests with real processes and real traffic."""

from __future__ import annotations

import time
from collections.abc import Callable


def pause(seconds: float) -> None:
    """Sleep while traffic flows. Blocking a test's event loop is harmless here."""
    time.sleep(seconds)


def eventually(check: Callable[[], object], timeout_s: float = 10.0, *, pause_s: float = 0.02) -> bool:
    """Poll until `check` is true. Return False on timeout."""
    end_s = time.monotonic() + timeout_s
    while not check():
        if time.monotonic() >= end_s:
            return False
        time.sleep(pause_s)
    return True


def wait_until(check: Callable[[], object], timeout_s: float = 20.0) -> None:
    """Poll until `check` is true. Raise AssertionError on timeout."""
    assert eventually(check, timeout_s), f"not within {timeout_s:.0f} s"
