"""Backoff state machines: `Pacing` schedules a repeated task, and `RepairBackoff` limits repairs of one object.

The caller passes in monotonic time in seconds; nothing here sleeps or reads a clock.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace

IMMEDIATE_REPAIRS = 2
WINDOW_S = 60.0
BACKOFF_S = 10.0
BACKOFF_MAX_S = 300.0


@dataclass(frozen=True, slots=True, kw_only=True)
class PacingPolicy:
    """The intervals of a repeated task, in seconds.

    `min_gap_s` separates the end of one run from the start of the next. Retries start at `retry_s` and double up to
    `retry_max_s`. Without events, a run is due `resync_s` after the last success (infinity: never).
    """

    min_gap_s: float = 0.0
    retry_s: float = 0.5
    retry_max_s: float = 60.0
    resync_s: float = math.inf


class Pacing:
    """Schedule a repeated task. An event skips the retry delay but not the minimum gap."""

    def __init__(self, policy: PacingPolicy | None = None) -> None:
        self.policy = policy or PacingPolicy()
        self._ran_s: float | None = None
        self._failures = 0
        self._has_event = False

    @property
    def failures(self) -> int:
        """The number of consecutive failed runs."""
        return self._failures

    def notice(self) -> None:
        """Record an event that needs a run. It is kept if a run is already in progress."""
        self._has_event = True

    def started(self) -> None:
        """Record the start of a run, which handles all earlier events."""
        self._has_event = False

    def ran(self, now_s: float, *, ok: bool) -> None:
        """Record the end of a run."""
        self._ran_s = now_s
        self._failures = 0 if ok else self._failures + 1

    def may_run(self, now_s: float) -> bool:
        """Check whether the minimum gap and the retry delay have passed."""
        return now_s >= self._earliest_s()

    def due_s(self) -> float:
        """Return the time of the next run if no event arrives; minus infinity means immediately."""
        if self._ran_s is None or self._has_event or self._failures:
            return self._earliest_s()
        return self._ran_s + max(self.policy.resync_s, self.policy.min_gap_s)

    def _earliest_s(self) -> float:
        if self._ran_s is None:
            return -math.inf
        wait_s = self._retry_wait_s() if self._failures and not self._has_event else 0.0
        return self._ran_s + max(self.policy.min_gap_s, wait_s)

    def _retry_wait_s(self) -> float:
        return _exponential_s(self.policy.retry_s, self._failures, self.policy.retry_max_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class _History:
    """Repair times (oldest first), the number of backoffs so far, and the end of the current one."""

    repaired_s: tuple[float, ...] = ()
    holds: int = 0
    until_s: float | None = None


class RepairBackoff:
    """Back off from repairing an object that another process keeps changing.

    The first two repairs within a minute are immediate. The third waits 10 s, and the delay then doubles up to 5
    minutes. The history resets once the object has been stable for its last delay plus a minute.
    """

    def __init__(self) -> None:
        self._histories: dict[str, _History] = {}

    def is_held(self, subject: str, now_s: float) -> bool:
        """Check whether a repair of `subject` must wait. The first call that returns True starts the delay."""
        self._expire(now_s)
        history = self._histories.get(subject)
        if history is None:
            return False
        if history.until_s is not None:
            return now_s < history.until_s
        recent = [at_s for at_s in history.repaired_s if now_s - at_s < WINDOW_S]
        if history.holds == 0 and len(recent) < IMMEDIATE_REPAIRS:
            return False
        holds = history.holds + 1
        self._histories[subject] = replace(history, holds=holds, until_s=now_s + _wait_s(holds))
        return True

    def repaired(self, subject: str, now_s: float) -> None:
        """Record a repair."""
        history = self._histories.get(subject, _History())
        recent = (*history.repaired_s, now_s)[-IMMEDIATE_REPAIRS:]
        self._histories[subject] = replace(history, repaired_s=recent, until_s=None)

    def insist(self, now_s: float) -> None:
        """End all current delays. The backoff counts are kept, so the next delay is still longer."""
        self._histories = {
            subject: history
            if history.until_s is None
            else replace(history, until_s=min(history.until_s, now_s))
            for subject, history in self._histories.items()
        }

    def held(self, now_s: float) -> Mapping[str, float]:
        """Return the subjects in backoff, with the time at which each delay ends."""
        return {
            subject: history.until_s
            for subject, history in self._histories.items()
            if history.until_s is not None and now_s < history.until_s
        }

    def _expire(self, now_s: float) -> None:
        self._histories = {
            subject: history for subject, history in self._histories.items() if now_s < _expiry_s(history)
        }


def _wait_s(holds: int) -> float:
    return _exponential_s(BACKOFF_S, holds, BACKOFF_MAX_S)


def _expiry_s(history: _History) -> float:
    """Return when a history expires: a minute plus the last delay after its last event."""
    last_s = max(history.repaired_s, default=-math.inf)
    if history.until_s is not None:
        last_s = max(last_s, history.until_s)
    return last_s + WINDOW_S + (_wait_s(history.holds) if history.holds else 0.0)


def _exponential_s(first_s: float, times: int, max_s: float) -> float:
    return min(max_s, first_s * 2.0 ** min(times - 1, 64))
