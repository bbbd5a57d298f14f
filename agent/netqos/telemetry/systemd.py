"""Send sd_notify(3) messages to the service manager, without libsystemd.

Sending is best effort and never blocks or raises. Each method returns False if its message was not sent.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Mapping

MAX_STATUS_CHARS = 500


class Notifier:
    """A client of the service manager that started this process, if there is one."""

    def __init__(
        self,
        environ: Mapping[str, str] = os.environ,
        *,
        pid: int | None = None,
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        """Read the socket address and watchdog timeout from the environment. `pid` defaults to this process."""
        self._address = _address(environ.get("NOTIFY_SOCKET", ""))
        self._monotonic_ns = monotonic_ns
        self.watchdog_s = _watchdog_s(environ, os.getpid() if pid is None else pid)

    def ready(self, status: str = "") -> bool:
        """Report that startup or a reload has finished."""
        return self._send("READY=1", *_status(status))

    def reloading(self) -> bool:
        """Report that a reload has started. Call `ready` when it finishes."""
        return self._send("RELOADING=1", f"MONOTONIC_USEC={self._monotonic_ns() // 1000}")

    def stopping(self) -> bool:
        """Report that shutdown has started."""
        return self._send("STOPPING=1")

    def status(self, text: str) -> bool:
        """Set the status line that `systemctl status` shows."""
        return self._send(*_status(text))

    def watchdog(self) -> bool:
        """Reset the watchdog. Call at least every `watchdog_s` / 2 seconds, unless `watchdog_s` is None."""
        return self._send("WATCHDOG=1")

    def _send(self, *assignments: str) -> bool:
        if self._address is None or not assignments:
            return False
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender:
                sender.settimeout(0)
                sender.sendto("\n".join(assignments).encode("utf-8", "replace"), self._address)
        except OSError:
            return False
        return True


def _address(text: str) -> str | None:
    """Parse NOTIFY_SOCKET: a path, or an abstract address that starts with @. Return None for other forms."""
    if text.startswith("@"):
        return "\0" + text[1:]
    return text if text.startswith("/") else None


def _watchdog_s(environ: Mapping[str, str], pid: int) -> float | None:
    """Return the watchdog timeout (sd_watchdog_enabled(3)), or None if this process has no watchdog."""
    interval = environ.get("WATCHDOG_USEC", "")
    watched_pid = environ.get("WATCHDOG_PID", str(pid))
    if not (interval.isascii() and interval.isdecimal()) or watched_pid != str(pid):
        return None
    return int(interval) / 1e6 if int(interval) > 0 else None


def _status(text: str) -> tuple[str, ...]:
    line = " ".join(text.split())[:MAX_STATUS_CHARS]
    return (f"STATUS={line}",) if line else ()
