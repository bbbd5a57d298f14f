"""Track the changes of one backend that are planned but not applied, and decide which of them may run. No I/O.

A change waits for one of three reasons: it is deferred until a source has delivered, its write failed and the retry is
not due, or its repair is in backoff because another process keeps changing the object. Repairs on which node
connectivity depends are never backed off, nor are those after an ordinary event.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace

from netqos.engine.backoff import RepairBackoff
from netqos.host.clock import Clock
from netqos.model.health import Finding, error
from netqos.model.plan import ApplyResult, Failure, Operation, Plan
from netqos.runtime.backends import retries
from netqos.runtime.backends.retries import RetryTracker, incident_of, needed_by
from netqos.telemetry.logs import get_logger

_REPEATED_DRIFT = "another process keeps changing it"
_REPEATED_DRIFT_HINT = (
    "stop the other software that changes it and run `netqosctl reconcile`, or disable this backend"
)


class PendingChanges:
    """The latest `plan` of a backend, and the retry timers and repair backoff of its operations."""

    def __init__(self, backend: str, clock: Clock) -> None:
        """Start with an empty plan."""
        self.plan = Plan(backend=backend)
        self.counts: Mapping[str, int] = {}
        """The number of differences that the last read-back left, by reason."""
        self._clock = clock
        self._log = get_logger("netqos.runner").bind(backend=backend)
        self._backoff = RepairBackoff()
        self._backed_off: dict[str, tuple[retries.Denied, ...]] = {}
        self._retries = RetryTracker()

    @property
    def failures(self) -> tuple[Failure, ...]:
        """The failed writes that have not succeeded since."""
        return self._retries.failures

    @property
    def state(self) -> str:
        """The backend's state as far as these changes decide it: failing, backing-off, degraded or ok."""
        # An operation that concerns no particular pod or device concerns the whole backend.
        if not all(one.operation.concerns for one in self.failures):
            return "failing"
        if not all(self._backed_off.values()):
            return "backing-off"
        is_degraded = self.failures or self._backed_off or any(one.concerns for one in self.plan.deferred)
        return "degraded" if is_degraded else "ok"

    def is_due(self) -> bool:
        """Return whether a retry is due or a backoff has ended."""
        now_s = self._clock.monotonic()
        if self._backed_off and self._backed_off.keys() != self._backoff.held(now_s).keys():
            return True
        return self._retries.is_due(now_s)

    def retry_now(self) -> None:
        """Make every retry due."""
        self._retries.notice()

    def skip_backoff(self) -> None:
        """Let the next plan ignore repair backoff."""
        self._backoff.insist(self._clock.monotonic())

    def reset_backoff(self) -> None:
        """Forget all earlier repairs."""
        self._backoff = RepairBackoff()

    def admit(self, plan: Plan) -> Plan:
        """Record the latest plan, and return it without the operations that have to wait."""
        self.plan, now_s = plan, self._clock.monotonic()
        postponed = [incident for incident in _backing_off(plan) if self._backoff.is_held(incident, now_s)]
        for incident in postponed:
            if incident not in self._backed_off:
                self._log.error(
                    "repair-backoff", subject=incident, why=_REPEATED_DRIFT, hint=_REPEATED_DRIFT_HINT
                )
        self._backed_off = {incident: retries.affected_by_backoff(plan, incident) for incident in postponed}
        allowed = _filter_plan(plan, lambda one: one.is_vital or not self._is_backed_off(one))
        return _filter_plan(allowed, lambda one: not self._retries.waits(one, now_s))

    def still_planned(self, failures: Iterable[Failure]) -> tuple[Failure, ...]:
        """Return the failures of operations that are still planned, with their incidents from the latest plan."""
        planned = self._by_subject()
        return tuple(
            replace(one, operation=replace(one.operation, incident=latest.incident, awaits=latest.awaits))
            for one in failures
            if (latest := planned.get(one.operation.subject)) is not None
        )

    def settle(self, failures: Iterable[Failure]) -> None:
        """End a reconcile: schedule the retries of its failures, and count the differences that remain."""
        planned = self._by_subject().values()
        self._retries.settle(failures, frozenset(map(incident_of, planned)), self._clock.monotonic())
        reasons = Counter("backoff" if self._is_backed_off(one) else "failed" for one in planned)
        self.counts = {**reasons, "deferred": len(self.plan.deferred)}

    def record_repairs(self, plan: Plan, result: ApplyResult) -> bool:
        """Log the drift that an applied plan repaired and feed the backoff. Return whether there was any.

        Retries of failed writes do not count. Nor do objects that vanished with their device, which the drift check
        can notice before the desired state drops the device.
        """
        now_s = self._clock.monotonic()
        incidents = dict.fromkeys(incident_of(one) for one in plan.operations if one.is_repair)
        vanished = {incident_of(one.operation) for one in result.failures if one.code == "ENODEV"}
        repaired = [one for one in incidents if one not in self._retries and one not in vanished]
        backing_off = _backing_off(plan)
        for incident in repaired:
            if incident not in self._backed_off:
                self._log.warning("drift_repaired", subject=incident)
                if incident in backing_off:
                    self._backoff.repaired(incident, now_s)
        return bool(repaired)

    def findings(self) -> tuple[Finding, ...]:
        """Report failed writes, repairs in backoff, and the pods and devices that they leave unenforced."""
        failed = [
            error("not-applied", one.operation.subject, f"{one.code}: {one.message}") for one in self.failures
        ]
        denied = retries.findings(
            self.failures,
            self._backed_off,
            why=f"{_REPEATED_DRIFT}, so its repair is postponed",
            hint=_REPEATED_DRIFT_HINT,
        )
        return (*failed, *self.backoff_findings(), *denied)

    def backoff_findings(self) -> tuple[Finding, ...]:
        """Report the repairs in backoff, starting with those that affect the whole backend and so explain its state."""
        now_s = self._clock.monotonic()
        postponed = self._backoff.held(now_s).items()
        return tuple(
            error(
                "repair-backoff",
                subject,
                f"{_REPEATED_DRIFT}; next repair in {until_s - now_s:.0f} s",
                hint=f"{_REPEATED_DRIFT_HINT}; objects needed for node connectivity are still repaired immediately",
            )
            for subject, until_s in sorted(
                postponed, key=lambda one: bool(self._backed_off.get(one[0], True))
            )
        )

    def _by_subject(self) -> dict[str, Operation]:
        return {one.subject: one for one in self.plan.operations}

    def _is_backed_off(self, operation: Operation) -> bool:
        return not self._backed_off.keys().isdisjoint(needed_by(operation))


def _backing_off(plan: Plan) -> Collection[str]:
    """Return the plan's incidents that are subject to backoff, in order."""
    exempt = {incident_of(operation) for operation in plan.operations if not operation.backs_off}
    repaired = (incident_of(operation) for operation in plan.operations if operation.is_repair)
    return dict.fromkeys(incident for incident in repaired if incident not in exempt)


def _filter_plan(plan: Plan, predicate: Callable[[Operation], bool]) -> Plan:
    operations = tuple(filter(predicate, plan.operations))
    return plan if len(operations) == len(plan.operations) else replace(plan, operations=operations)
