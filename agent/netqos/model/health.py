"""Findings: the problems and notices that appear in status, metrics, logs and `explain`."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field, replace

from netqos.model.levels import Direction


class Severity(enum.Enum):
    """The severity of a finding. ERROR means that a guarantee or limit is currently not enforced."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """A problem or notice about one object. It exists for as long as its cause does.

    `code` is a stable kebab-case identifier, also used as a metric label. `subject` names the object (`pod ns/name`,
    `netqos.yaml line 7`, `eth0`, `backend tc`). `message` states the observed and the allowed value, and `hint` tells
    the user what to do. `direction` is set on some findings that concern only one, and is not shown.
    """

    code: str
    severity: Severity
    subject: str
    message: str
    hint: str = ""
    direction: Direction | None = field(default=None, compare=False)

    def only_in(self, direction: Direction | None) -> Finding:
        """Return this finding with the direction that it concerns."""
        return replace(self, direction=direction)


def warning(code: str, subject: str, message: str, *, hint: str = "") -> Finding:
    """Build a WARNING finding."""
    return Finding(code=code, severity=Severity.WARNING, subject=subject, message=message, hint=hint)


def error(code: str, subject: str, message: str, *, hint: str = "") -> Finding:
    """Build an ERROR finding."""
    return Finding(code=code, severity=Severity.ERROR, subject=subject, message=message, hint=hint)


def info(code: str, subject: str, message: str, *, hint: str = "") -> Finding:
    """Build an INFO finding."""
    return Finding(code=code, severity=Severity.INFO, subject=subject, message=message, hint=hint)
