"""Schedule retries of failed operations, and report which pods and devices are not enforced meanwhile. No I/O.

Each incident (a group of operations that are applied together) has its own backoff, so an object that the kernel
always rejects delays no other change or repair.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.engine.backoff import Pacing, PacingPolicy
from netqos.model.health import Finding, error, info, warning
from netqos.model.plan import Failure, Operation, Plan

_PACE: Final = PacingPolicy()
_VITAL_PACE: Final = PacingPolicy(retry_max_s=1.0)

Denied = tuple[str, str]
"""The code and subject of a not-enforced finding (`Operation.denied`)."""

_ALL = "not-enforced"
_EGRESS = "not-enforced-egress"
_INGRESS = "not-enforced-ingress"

Reason = tuple[str, str, str]
"""The affected object, the cause and a hint."""


def incident_of(operation: Operation) -> str:
    """Return the key of the group with which an operation is applied, repaired and backed off."""
    return operation.incident or operation.subject


def needed_by(operation: Operation) -> tuple[str, ...]:
    """Return the incidents that an operation depends on: its own and those it awaits."""
    return incident_of(operation), *operation.awaits


class RetryTracker:
    """The unresolved failures and their retry timers, by incident."""

    def __init__(self) -> None:
        """Start without failures."""
        self._failures: dict[str, tuple[Failure, ...]] = {}
        self._timers: dict[str, Pacing] = {}

    def __contains__(self, incident: str) -> bool:
        return incident in self._failures

    @property
    def failures(self) -> tuple[Failure, ...]:
        """All unresolved failures."""
        return tuple(failure for failures in self._failures.values() for failure in failures)

    def waits(self, operation: Operation, now_s: float) -> bool:
        """Return whether the operation depends on a failed incident whose retry is not due yet."""
        timers = (self._timers.get(incident) for incident in needed_by(operation))
        return any(timer is not None and not timer.may_run(now_s) for timer in timers)

    def is_due(self, now_s: float) -> bool:
        """Return whether any retry is due."""
        return any(timer.may_run(now_s) for timer in self._timers.values())

    def notice(self) -> None:
        """Make every retry due, because an input has changed."""
        for timer in self._timers.values():
            timer.notice()

    def settle(self, failures: Iterable[Failure], planned: Collection[str], now_s: float) -> None:
        """Record a pass's failures, and drop earlier ones unless their incident is still in `planned`."""
        failed: dict[str, tuple[Failure, ...]] = {}
        for failure in failures:
            incident = incident_of(failure.operation)
            failed[incident] = (*failed.get(incident, ()), failure)
        remaining = {incident: entries for incident, entries in self._failures.items() if incident in planned}
        self._failures = {**remaining, **failed}
        self._timers = {incident: self._timer(incident) for incident in self._failures}
        for incident in failed:
            self._timers[incident].started()
            self._timers[incident].ran(now_s, ok=False)

    def _timer(self, incident: str) -> Pacing:
        is_vital = any(failure.operation.is_vital for failure in self._failures[incident])
        return self._timers.get(incident) or Pacing(_VITAL_PACE if is_vital else _PACE)


def affected_by_backoff(plan: Plan, incident: str) -> tuple[Denied, ...]:
    """Return what is not enforced while an incident's repair is in backoff. Empty means the whole backend."""
    postponed = [operation for operation in plan.operations if incident in needed_by(operation)]
    return (
        tuple(denied for operation in postponed for denied in operation.denied)
        if all(operation.concerns for operation in postponed)
        else ()
    )


def findings(
    failures: Iterable[Failure], postponed: Mapping[str, Iterable[Denied]], *, why: str, hint: str
) -> Iterator[Finding]:
    """Yield a finding for each pod (warning) or device (error) that is not enforced.

    `postponed` maps the postponed incidents to what they affect; `why` and `hint` explain the postponement.
    """
    reasons: dict[Denied, Reason] = {
        denied: (incident, why, hint) for incident, entries in postponed.items() for denied in entries
    }
    reasons |= {
        denied: (failure.operation.subject, f"{failure.code}: {failure.message}", "")
        for failure in failures
        for denied in failure.operation.denied
    }
    for (code, concern), (subject, reason, advice) in _merge_directions(reasons).items():
        make_finding = warning if concern.startswith("pod ") else error
        message = f"not enforced: {_scope_prefix(code)}{subject} differs from the desired state: {reason}"
        yield make_finding(code, concern, message, hint=advice)


def deferred_findings(backend: str, deferred: Sequence[Operation]) -> Iterator[Finding]:
    """Report the changes that wait for a source, and each device or pod that is not enforced meanwhile."""
    if not deferred:
        return
    why = "deferred until every source has delivered"
    hint = "`netqosctl plan` lists the deferred changes; `netqosctl status` names the missing sources"
    harmful = [operation for operation in deferred if operation.concerns]
    first = (harmful or deferred)[0]
    more = f" and {len(deferred) - 1} more" if len(deferred) > 1 else ""
    message = f"{why}: {first.verb.value} {first.subject}{more}"
    yield (warning if harmful else info)("changes-deferred", f"backend {backend}", message, hint=hint)
    denied = {operation.subject: operation.denied for operation in reversed(harmful)}
    yield from findings((), denied, why=f"the change is {why}", hint=hint)


def _merge_directions(reasons: Mapping[Denied, Reason]) -> Mapping[Denied, Reason]:
    """Merge an egress and an ingress entry that have the same reason."""
    merged_reasons = dict(reasons)
    for (code, concern), reason in reasons.items():
        if code == _EGRESS and reasons.get((_INGRESS, concern)) == reason:
            del merged_reasons[_EGRESS, concern], merged_reasons[_INGRESS, concern]
            merged_reasons.setdefault((_ALL, concern), reason)
    return merged_reasons


def _scope_prefix(code: str) -> str:
    """Return a code's scope as a message prefix, such as `its ingress; `. Empty if the code covers everything."""
    words = code.removeprefix(_ALL).split("-")[1:]
    return f"its {' '.join(reversed(words))}; " if words else ""
