"""Log state changes: each finding when it appears, and each source when its state changes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Protocol

from netqos.kube.events import TokenBucket
from netqos.model.finding_codes import effect_of
from netqos.model.health import Finding, Severity
from netqos.model.inputs import Freshness, SourceState
from netqos.parsing.issues import REJECTIONS

BURST, EVERY_S = 100, 0.2
"""Token bucket for lines about findings, because annotations are untrusted and could flood the log."""

REPEAT_INTERVAL_S = 10.0
"""Minimum interval between lines about a source that stays unavailable while its error changes."""


class Log(Protocol):
    """The part of a structlog logger that `Transitions` uses."""

    def info(self, event: str, **values: object) -> object:
        """Log at info level."""
        ...

    def warning(self, event: str, **values: object) -> object:
        """Log at warning level."""
        ...

    def error(self, event: str, **values: object) -> object:
        """Log at error level."""
        ...


@dataclass(frozen=True, slots=True)
class _LoggedState:
    state: SourceState
    at_s: float


class Transitions:
    """Tracks what has been logged. Use it from one task only."""

    def __init__(self, log: Log) -> None:
        """Start with nothing logged."""
        self._log = log
        self._findings: frozenset[tuple[str, ...]] = frozenset()
        self._logged: dict[str, _LoggedState] = {}
        self._bucket = TokenBucket(burst=BURST, every_s=EVERY_S)
        self._suppressed = 0

    def observe_findings(self, findings: Iterable[Finding], now_s: float) -> None:
        """Log the findings that are new since the last call, and rejected inputs whose message changed."""
        current = {_key(finding): finding for finding in findings if _is_loggable(finding)}
        for key in current.keys() - self._findings:
            self._log_finding(current[key], now_s)
        self._findings = frozenset(current)

    def observe_sources(self, states: Mapping[str, SourceState], now_s: float) -> None:
        """Log each source that is new or whose state or error has changed."""
        for name, state in states.items():
            logged = self._logged.get(name)
            if logged is None or self._should_log(state, logged, now_s):
                # The first change after startup is logged without waiting for the interval.
                self._logged[name] = _LoggedState(state, now_s if logged is not None else float("-inf"))
                self._log_source(name, state, logged)

    def _should_log(self, state: SourceState, logged: _LoggedState, now_s: float) -> bool:
        if state.freshness is not logged.state.freshness:
            return True
        return state.detail != logged.state.detail and now_s - logged.at_s >= REPEAT_INTERVAL_S

    def _log_source(self, name: str, state: SourceState, logged: _LoggedState | None) -> None:
        if state.freshness is not Freshness.FRESH:
            log = self._log.info if logged is None else self._log.warning
            log("source-away", source=name, state=state.freshness.value, detail=state.detail)
        else:
            self._log.info("source-fresh", source=name, detail=state.detail)

    def _log_finding(self, finding: Finding, now_s: float) -> None:
        if self._bucket.wait_s(now_s):
            self._suppressed += 1
            return
        if self._suppressed:
            self._log.warning(
                "findings-not-logged", count=self._suppressed, hint="list them with `netqosctl pods`"
            )
            self._suppressed = 0
        log = self._log.error if finding.severity is Severity.ERROR else self._log.warning
        log(finding.code, subject=finding.subject, message=finding.message, hint=finding.hint)


def _is_loggable(finding: Finding) -> bool:
    return finding.severity is not Severity.INFO and not effect_of(finding.code).is_logged_elsewhere


def _key(finding: Finding) -> tuple[str, ...]:
    """Identify a finding. Only rejections include the message, because others may contain ever-changing counts."""
    is_rejection = finding.code in REJECTIONS
    return (finding.code, finding.subject, *((finding.message,) if is_rejection else ()))
