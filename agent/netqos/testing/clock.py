"""A manually advanced clock for tests."""

from __future__ import annotations

import itertools


class FakeClock:
    """Behaves like the real clocks: monotonic and boot time never decrease within a boot."""

    def __init__(
        self, *, monotonic_s: float = 1_000.0, wall_s: float = 1_700_000_000.0, boot_s: float = 5_000.0
    ) -> None:
        """Start at the given times. The defaults differ, so that a test exposes use of the wrong clock."""
        self._monotonic_s = monotonic_s
        self._wall_s = wall_s
        self._boot_s = boot_s
        self._boots = itertools.count(1)
        self._boot_id = f"boot-{next(self._boots)}"

    def monotonic(self) -> float:
        """Return seconds since an arbitrary start."""
        return self._monotonic_s

    def wall(self) -> float:
        """Return Unix time."""
        return self._wall_s

    def boot(self) -> float:
        """Return seconds since boot."""
        return self._boot_s

    def boot_id(self) -> str:
        """Return the current boot ID."""
        return self._boot_id

    def advance(self, seconds: float) -> None:
        """Advance all clocks."""
        _require_non_negative(seconds)
        self._monotonic_s += seconds
        self._wall_s += seconds
        self._boot_s += seconds

    def suspend(self, seconds: float) -> None:
        """Simulate a system suspend, during which the monotonic clock stops."""
        _require_non_negative(seconds)
        self._wall_s += seconds
        self._boot_s += seconds

    def set_wall(self, wall_s: float) -> None:
        """Step only the wall clock, as `date -s` or NTP does."""
        self._wall_s = wall_s

    def reboot(self, *, off_s: float = 60.0) -> None:
        """Simulate a reboot after `off_s` seconds without power."""
        _require_non_negative(off_s)
        self._wall_s += off_s
        self._monotonic_s = self._boot_s = 0.0
        self._boot_id = f"boot-{next(self._boots)}"


def _require_non_negative(seconds: float) -> None:
    if seconds < 0:
        raise ValueError(f"time does not go back: {seconds} s")
