"""The instance lock, which allows one daemon per network namespace, whatever paths it is configured with.

The lock is a listening Unix socket with an abstract name. Such names are scoped to the network namespace (unix(7)) and
vanish with their process, even after `kill -9`.
"""

from __future__ import annotations

import os
import socket
import struct
from contextlib import suppress

from netqos.errors import Fatal
from netqos.model.health import Finding, warning

NAME = "\0netqosd"
BACKLOG = 64


class InstanceLock:
    """Holds the instance lock until `close`. `findings` is not empty if an unprivileged process holds the name instead.

    Each check by another process queues a connection, so a long-lived holder calls `answer` when `fileno` is readable.
    """

    def __init__(self, name: str = "") -> None:
        """Take the lock `name`, by default `NAME`. Raises `Fatal` if a process of root or this user holds it."""
        name = name or NAME
        self.findings: tuple[Finding, ...] = ()
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            self._socket.bind(name)
            self._socket.listen(BACKLOG)
        except OSError:
            self._socket.close()
            self.findings = (_report_holder(_holder(name)),)

    @property
    def is_held(self) -> bool:
        """Whether this process has the lock, and so a descriptor."""
        return not self.findings

    def fileno(self) -> int:
        """Return a descriptor that is readable when another process has checked the lock."""
        return self._socket.fileno()

    def answer(self) -> None:
        """Accept and close pending connections, so that the backlog never fills."""
        with suppress(OSError):
            while True:
                self._socket.accept()[0].close()

    def close(self) -> None:
        """Release the lock."""
        self._socket.close()


def _holder(name: str) -> tuple[int, int] | None:
    """Return the pid and uid of the listening process, or None if it does not accept the connection."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(0)
        try:
            probe.connect(name)
            pid, uid, _ = struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        except OSError:
            return None  # gone, not listening, or its backlog is full, which a daemon's never is
    return pid, uid


def _report_holder(holder: tuple[int, int] | None) -> Finding:
    if holder is not None and holder[1] in {0, os.geteuid()}:
        raise Fatal(
            f"another netqosd shapes this network namespace (process {holder[0]})",
            hint="stop it first; `netqosctl status` reaches it if it uses the default socket",
        )
    owner = f"user {holder[1]} (process {holder[0]})" if holder is not None else "an unresponsive process"
    return warning(
        "claim-taken",
        "netqosd",
        f"{owner} holds the instance lock @netqosd; continuing without protection against a second daemon",
        hint="identify that process: only netqosd should bind the abstract socket @netqosd",
    )
