"""The host's clocks, behind a protocol so that tests can control time.

Monotonic time measures intervals. Boot time also counts suspension, as of a virtual machine. Wall time may jump. An
expiry that must survive a restart stores both wall and boot time, with the boot id.
"""

from __future__ import annotations

import time
import uuid
from pathlib import Path
from typing import Protocol


class Clock(Protocol):
    """A source of time, in seconds."""

    def monotonic(self) -> float:
        """Return CLOCK_MONOTONIC, which does not count suspension."""
        ...

    def wall(self) -> float:
        """Return Unix time, which may jump in either direction."""
        ...

    def boot(self) -> float:
        """Return CLOCK_BOOTTIME, which counts suspension."""
        ...

    def boot_id(self) -> str:
        """Return the id of this boot. Boot times are comparable only within one boot."""
        ...


class SystemClock:
    """The kernel's clocks."""

    def __init__(self, proc_root: Path = Path("/proc")) -> None:
        """Read the boot id. If it is unreadable, use a random id that matches no earlier boot."""
        try:
            boot_id = (proc_root / "sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        except (OSError, ValueError):
            boot_id = ""
        self._boot_id = boot_id or f"unknown-{uuid.uuid4()}"

    def monotonic(self) -> float:
        """Return CLOCK_MONOTONIC."""
        return time.monotonic()

    def wall(self) -> float:
        """Return Unix time."""
        return time.time()

    def boot(self) -> float:
        """Return CLOCK_BOOTTIME."""
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def boot_id(self) -> str:
        """Return the id of this boot."""
        return self._boot_id
