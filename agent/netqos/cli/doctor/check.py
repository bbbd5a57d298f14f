"""The result of a check, and the interface through which checks read the host."""

from __future__ import annotations

import enum
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from netqos.model.health import Finding, Severity

COMMAND_TIMEOUT_S = 5.0


class Verdict(enum.Enum):
    """A check's outcome. UNKNOWN means that the check could not be performed."""

    OK = "ok"
    WARN = "warn"
    FAIL = "fail"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """One line of the doctor's report. `hint` is the next step, if there is one."""

    name: str
    verdict: Verdict
    text: str
    hint: str = ""


def ok(name: str, text: str, hint: str = "") -> Check:
    """Report a passed check, or a fact that needs no action."""
    return Check(name=name, verdict=Verdict.OK, text=text, hint=hint)


def warn(name: str, text: str, hint: str = "") -> Check:
    """Report a problem that netqos can work with, at least in part."""
    return Check(name=name, verdict=Verdict.WARN, text=text, hint=hint)


def fail(name: str, text: str, hint: str = "") -> Check:
    """Report a problem that prevents enforcement."""
    return Check(name=name, verdict=Verdict.FAIL, text=text, hint=hint)


def unknown(name: str, text: str, hint: str = "") -> Check:
    """Report a check that could not be performed."""
    return Check(name=name, verdict=Verdict.UNKNOWN, text=text, hint=hint)


_VERDICTS = {Severity.INFO: Verdict.OK, Severity.WARNING: Verdict.WARN, Severity.ERROR: Verdict.FAIL}


def from_findings(name: str, findings: Iterable[Finding]) -> list[Check]:
    """Convert findings to checks, omitting a subject that repeats the check's name."""
    return [
        Check(
            name=name,
            verdict=_VERDICTS[finding.severity],
            text=finding.message if finding.subject == name else f"{finding.subject}: {finding.message}",
            hint=finding.hint,
        )
        for finding in findings
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """Access to the host's files and programs. Tests set `root` to a temporary directory."""

    root: Path = field(default=Path("/"))

    def read(self, path: str) -> str | None:
        """Read a small text file; return None if it is unreadable."""
        try:
            return (self.root / path.lstrip("/")).read_text(encoding="utf-8", errors="replace").strip()
        except OSError:
            return None

    def exists(self, path: str) -> bool:
        """Check whether the path exists."""
        try:
            return (self.root / path.lstrip("/")).exists()
        except OSError:
            return False

    def names(self, path: str) -> list[str]:
        """List a directory, sorted; an unreadable one counts as empty."""
        try:
            return sorted(entry.name for entry in (self.root / path.lstrip("/")).iterdir())
        except OSError:
            return []

    def run(self, *command: str) -> str | None:
        """Run a program and return its stdout, or None if it is missing, fails or times out."""
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C"}
        try:
            done = subprocess.run(
                command,
                capture_output=True,
                text=True,
                timeout=COMMAND_TIMEOUT_S,
                check=True,
                env=environment,
            )
        except (OSError, subprocess.SubprocessError):
            return None
        return done.stdout
