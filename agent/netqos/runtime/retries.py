"""For whom what is not enforced while objects of a backend are not as they should be. Pure.

What a backend could not apply: each incident is tried again at a pace of its own, and the rest goes on.

So one object that the kernel refuses for ever delays no other one, and no repair.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.engine.backoff import Pacing, PacingPolicy
from netqos.model.health import Finding, error, info, warning
from netqos.model.plan import Failure, Operation, Plan

_PACE: Final = PacingPolicy()
_VITAL_PACE: Final = PacingPolicy(retry_max_s=1.0)


def incident_of(operation: Operation) -> str:
    """What is applied, repaired, and backed off from, as one."""
    return operation.incident or operation.subject


def needed_by(operation: Operation) -> tuple[str, ...]:
    """The incidents without which an operation is not to be tried: its own, and what it awaits."""
    return incident_of(operation), *operation.awaits


class Outstanding:
    """The failures that stand, by incident."""

    def __init__(self) -> None:
        """Nothing has failed yet."""
        self._failures: dict[str, tuple[Failure, ...]] = {}
        self._paces: dict[str, Pacing] = {}

    def __contains__(self, incident: str) -> bool:
        return incident in self._failures

    @property
    def failures(self) -> tuple[Failure, ...]:
        """All that stand."""
        return tuple(one for failures in self._failures.values() for one in failures)

    def waits(self, operation: Operation, now_s: float) -> bool:
        """Whether an incident that an operation needs failed, and is not to be tried again yet."""
        paces = (self._paces.get(incident) for incident in needed_by(operation))
        return any(pace is not None and not pace.may_run(now_s) for pace in paces)

    def is_due(self, now_s: float) -> bool:
        """Whether something is to be tried again."""
        return any(pace.may_run(now_s) for pace in self._paces.values())

    def notice(self) -> None:
        """Something changed that may let everything succeed: nothing waits any longer."""
        for pace in self._paces.values():
            pace.notice()

    def settle(self, failures: Iterable[Failure], wanted: Collection[str], now_s: float) -> None:
        """A pass ended with these failures; `wanted` are the incidents of what it left undone, tried or not."""
        failed: dict[str, tuple[Failure, ...]] = {}
        for one in failures:
            incident = incident_of(one.operation)
            failed[incident] = (*failed.get(incident, ()), one)
        kept = {incident: met for incident, met in self._failures.items() if incident in wanted}
        self._failures = {**kept, **failed}
        self._paces = {incident: self._pace(incident) for incident in self._failures}
        for incident in failed:
            self._paces[incident].started()
            self._paces[incident].ran(now_s, ok=False)

    def _pace(self, incident: str) -> Pacing:
        is_vital = any(one.operation.is_vital for one in self._failures[incident])
        return self._paces.get(incident) or Pacing(_VITAL_PACE if is_vital else _PACE)


Denied = tuple[str, str]
"""Code and subject of a finding (`Operation.denied`)."""

_ALL, _EGRESS, _INGRESS = "not-enforced", "not-enforced-egress", "not-enforced-ingress"

Reason = tuple[str, str, str]
"""An object, why it is not as it should be, and the next step."""


def while_held(plan: Plan, incident: str) -> tuple[Denied, ...]:
    """What is denied, and to whom, while an incident is held back; empty: all of it, to everybody."""
    held = [one for one in plan.operations if incident in needed_by(one)]
    return tuple(denied for one in held for denied in one.denied) if all(one.concerns for one in held) else ()


def findings(
    failures: Iterable[Failure], held: Mapping[str, Iterable[Denied]], *, why: str, hint: str
) -> Iterator[Finding]:
    """One for each that is denied something; of devices only an error denies it.

    `held` are the incidents that are held back, for the reason `why`.
    """
    reasons: dict[Denied, Reason] = {
        denied: (incident, why, hint) for incident, met in held.items() for denied in met
    }
    reasons |= {
        denied: (one.operation.subject, f"{one.code}: {one.message}", "")
        for one in failures
        for denied in one.operation.denied
    }
    for (code, concern), (subject, reason, step) in _joined(reasons).items():
        says = warning if concern.startswith("pod ") else error
        told = f"not enforced: {_what(code)}{subject} is not as it should be: {reason}"
        yield says(code, concern, told, hint=step)


def of_deferred(backend: str, deferred: Sequence[Operation]) -> Iterator[Finding]:
    """Report the changes that wait for a source, and each device or pod that is not enforced meanwhile."""
    if not deferred:
        return
    why = "deferred until every source has delivered"
    hint = "`netqosctl plan` lists the deferred changes; `netqosctl status` names the missing sources"
    harmful = [one for one in deferred if one.concerns]
    first = (harmful or deferred)[0]
    more = f" and {len(deferred) - 1} more" if len(deferred) > 1 else ""
    message = f"{why}: {first.verb.value} {first.subject}{more}"
    yield (warning if harmful else info)("changes-deferred", f"backend {backend}", message, hint=hint)
    denied = {one.subject: one.denied for one in reversed(harmful)}
    yield from findings((), denied, why=f"the change is {why}", hint=hint)


def _joined(reasons: Mapping[Denied, Reason]) -> Mapping[Denied, Reason]:
    """Both directions as one where the reason is the same."""
    found = dict(reasons)
    for (code, concern), reason in reasons.items():
        if code == _EGRESS and reasons.get((_INGRESS, concern)) == reason:
            del found[_EGRESS, concern], found[_INGRESS, concern]
            found.setdefault((_ALL, concern), reason)
    return found


def _what(code: str) -> str:
    """What a code denies, in words: nothing for all, else `its ingress; ` or `its egress rules; `."""
    words = code.removeprefix(_ALL).split("-")[1:]
    return f"its {' '.join(reversed(words))}; " if words else ""
