"""The four kinds of error.

- `Rejected`: reported as a finding; the last good value stays in use.
- `Retryable`: the task retries with backoff.
- `Unsupported`: reported as a capability that this host lacks.
- `Fatal`: the daemon exits, and systemd or the kubelet restarts it.
"""

from __future__ import annotations


class NetqosError(Exception):
    """Base class of all errors that netqos raises on purpose.

    `subject` names the affected object ("netqos.yaml line 12", "class 4e51:10 on eth0"), and `hint` tells the user
    what to do. Both may be empty.
    """

    def __init__(self, message: str, *, subject: str = "", hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.subject = subject
        self.hint = hint

    def __str__(self) -> str:
        """Format the error as `subject: message (hint)`."""
        text = f"{self.subject}: {self.message}" if self.subject else self.message
        return f"{text} ({self.hint})" if self.hint else text


class Rejected(NetqosError):
    """The input is invalid, and none of it was applied. `problems` lists the errors if there are several."""

    def __init__(
        self, message: str, *, subject: str = "", hint: str = "", problems: tuple[str, ...] = ()
    ) -> None:
        super().__init__(message, subject=subject, hint=hint)
        self.problems = problems


class Retryable(NetqosError):
    """An external system is busy or unreachable, or the call was interrupted. A retry may succeed."""


class Unsupported(NetqosError):
    """The host lacks a required kernel option, tool or privilege."""


class Fatal(NetqosError):
    """The daemon cannot continue."""
