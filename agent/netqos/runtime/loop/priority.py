"""Run the daemon under `SCHED_RR` while a control loop is active and CPU use is low.

On a node with busy CPUs, ticks under the default scheduler are tens of milliseconds late. To protect other
processes, the daemon returns to the default scheduler for one second whenever it uses more than 60% of a core over
half a second. The loop's thread makes this check, because the daemon's other threads cannot starve it.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final

WINDOW_S: Final = 0.5
MAX_CPU_SHARE: Final = 0.6
SUSPEND_S: Final = 1.0


class RealtimePriority:
    """Switches real-time scheduling on and off. Every loop calls `tick` at every tick; the class is thread-safe."""

    def __init__(
        self,
        *,
        enable: Callable[[], str],
        disable: Callable[[], None],
        on_first_attempt: Callable[[str], None] = lambda _problem: None,
        monotonic: Callable[[], float] = time.monotonic,
        cpu_s: Callable[[], float] = time.process_time,
    ) -> None:
        """Start under the default scheduler.

        `enable` enables real-time scheduling and returns an error message, empty on success. `disable` disables it.
        `on_first_attempt` receives the result of the first attempt.
        """
        self._enable_realtime = enable
        self._disable_realtime = disable
        self._on_first_attempt = on_first_attempt
        self._monotonic = monotonic
        self._cpu_s = cpu_s
        self._lock = threading.Lock()
        self._is_realtime = False
        self._is_refused = False
        self._suspended_until_s = 0.0
        self._window = (0.0, 0.0)

    def tick(self) -> None:
        """Enable real-time scheduling if it is allowed, and disable it if CPU use is too high."""
        if self._is_refused or not self._lock.acquire(blocking=False):
            return
        try:
            now_s = self._monotonic()
            if not self._is_realtime:
                if now_s >= self._suspended_until_s:
                    self._enable(now_s, self._cpu_s())
            elif now_s - self._window[0] >= WINDOW_S:
                self._check_cpu_use(now_s, self._cpu_s())
        finally:
            self._lock.release()

    def release(self) -> None:
        """Disable real-time scheduling when the loop stops ticking, since CPU use is then no longer checked."""
        with self._lock:
            self._disable(0.0)

    def _enable(self, now_s: float, cpu_s: float) -> None:
        problem = self._enable_realtime()
        is_first = self._window == (0.0, 0.0)
        self._is_realtime = not problem
        self._is_refused = bool(problem)
        self._window = (now_s, cpu_s)
        if is_first:
            self._on_first_attempt(problem)

    def _check_cpu_use(self, now_s: float, cpu_s: float) -> None:
        start_s, start_cpu_s = self._window
        self._window = (now_s, cpu_s)
        if cpu_s - start_cpu_s > MAX_CPU_SHARE * (now_s - start_s):
            self._disable(now_s + SUSPEND_S)

    def _disable(self, until_s: float) -> None:
        if self._is_realtime:
            self._disable_realtime()
            self._is_realtime = False
            self._suspended_until_s = until_s
