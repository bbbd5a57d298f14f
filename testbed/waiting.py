"""Polling helpers for tests with real processes and real traffic. Only a `serial` test may shorten the deadline."""

from __future__ import annotations

import time
from collections.abc import Callable

from netqos.rig.daemon import DEADLINE_S, Daemon, Document, NotReachable

_LONGEST_PAUSE_S = 0.2


def pause(seconds: float) -> None:
    """Sleep while traffic flows. Blocking a test's event loop is harmless here."""
    time.sleep(seconds)


def eventually(check: Callable[[], object], timeout_s: float = DEADLINE_S, *, pause_s: float = 0.02) -> bool:
    """Poll until `check` is true. Return False on timeout.

    A check often costs a request or a process, so the pause grows from `pause_s` with the time already waited.
    The wait goes on if a request to netqosd times out, because some responses wait for the BPF verifier. It raises
    `NotReachable` if the last request timed out too, or as soon as the daemon is gone.
    """
    began_s = time.monotonic()
    while True:
        unanswered = None
        try:
            if check():
                return True
        except NotReachable as problem:
            # A Unix socket with a full backlog fails with EAGAIN.
            if not isinstance(problem.__cause__, TimeoutError | BlockingIOError):
                raise
            unanswered = problem
        waited_s = time.monotonic() - began_s
        if waited_s >= timeout_s:
            if unanswered is not None:
                raise unanswered
            return False
        time.sleep(max(pause_s, min(waited_s / 10, _LONGEST_PAUSE_S, timeout_s - waited_s)))
    return True


def wait_until(check: Callable[[], object], timeout_s: float = DEADLINE_S) -> None:
    """Poll until `check` is true. Raise AssertionError on timeout."""
    assert eventually(check, timeout_s), f"not within {timeout_s:.0f} s"


def wait_until_applied(daemon: Daemon, timeout_s: float = DEADLINE_S) -> None:
    """Wait until a daemon of any release has applied the inputs that it has read so far, without a failure.

    `Daemon.start` also returns after a pass that failed, and the status shows new inputs while the pass that applies
    them still runs. Requesting a reconcile would hide a change that the daemon has missed.
    """
    statuses: list[Document] = []

    def is_applied() -> bool:
        daemon.check()
        status = daemon.client.get("/v1/status")
        statuses.append(status)
        # The first pass that ends may have begun with older inputs.
        has_run_whole_pass = status["passes"] >= statuses[0]["passes"] + 2
        states = {backend["state"] for backend in status["backends"].values()}
        final_state = "off" if status.get("mode") == "observe" else "ok"
        return has_run_whole_pass and status["ready"] and states == {final_state}

    assert eventually(is_applied, timeout_s), f"not applied: {statuses[-1]}\n{daemon.log_end()}"
