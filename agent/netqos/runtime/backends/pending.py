"""Track the changes of one backend that are planned but not applied, and decide which of them may run. No I/O.

A backend (such as tc) compares the kernel with the desired state, and plans an operation for each difference.
Applying every plan at once would repeat a write that the kernel rejects, or a repair that another process undoes,
without end. So a change can wait, for one of three reasons:

- Its write failed, and the retry is not due.
- Its repair is in backoff, because another process keeps changing the object. Repairs on which node connectivity
  depends (`is_vital`) are never backed off, nor are those after an ordinary event, such as a firewall reload.
- It is deferred until a source of the desired state has delivered. The backend decides that (`Plan.deferred`).

An operation's *subject* names the object that it changes, such as `class 4e51:1001 on eth0`. Operations wait by
*incident*: the group of those with one cause, such as a deleted root qdisc and the classes that went with it. So no
child is created without its parent. An operation can also depend on other incidents, which it *awaits*: it waits while
any of them does.

An operation's *concerns* are the pods and devices that are not enforced until it is applied. If that list is empty,
the operation affects the whole backend.

Example: another process deletes a pod's class at 0 s, 5 s and 10 s. The first two repairs run at once. The third
within a minute waits 10 s: `admit` leaves it out of the plan, `state` is "degraded", and `findings` names the pod. At
20 s `is_due` asks for a reconcile, which repairs the class. After a deletion at 25 s, the repair waits 20 s.

A reconcile calls `admit` on each plan, `record_repairs` and `still_planned` after applying one, and `settle` at the
end. The delays themselves are in `retries` and `RepairBackoff`.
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
        """The number of differences that the last reconcile left, by reason: "failed", "backoff" or "deferred"."""
        self._clock = clock
        self._log = get_logger("netqos.runner").bind(backend=backend)
        self._backoff = RepairBackoff()
        self._backed_off: dict[str, tuple[retries.Denied, ...]] = {}
        """The latest plan's incidents in backoff, with what each leaves unenforced. Empty means the whole backend."""
        self._retries = RetryTracker()

    # The steps of a reconcile, in order.

    def admit(self, plan: Plan) -> Plan:
        """Record the latest plan, and return it without the operations that have to wait."""
        self.plan = plan
        now_s = self._clock.monotonic()
        self._update_backed_off(plan, now_s)
        # A vital operation skips the backoff, but still waits for its retry.
        allowed = _filter_plan(plan, lambda op: op.is_vital or not self._is_backed_off(op))
        return _filter_plan(allowed, lambda op: not self._retries.waits(op, now_s))

    def record_repairs(self, plan: Plan, outcome: ApplyResult) -> bool:
        """Log the drift that an applied plan repaired and feed the backoff. Return whether there was any.

        Retries of failed writes do not count. Nor do objects that vanished with their device, which the drift check
        can notice before the desired state drops the device.
        """
        now_s = self._clock.monotonic()
        vanished = {
            incident_of(failure.operation) for failure in outcome.failures if failure.code == "ENODEV"
        }
        repaired = [
            incident
            for incident in _incidents_to_repair(plan)
            if incident not in self._retries and incident not in vanished
        ]
        subject_to_backoff = _incidents_subject_to_backoff(plan)
        for incident in repaired:
            if incident in self._backed_off:
                continue  # only its vital operations ran, and the rest still waits
            self._log.warning("drift_repaired", subject=incident)
            if incident in subject_to_backoff:
                self._backoff.repaired(incident, now_s)
        return bool(repaired)

    def still_planned(self, failures: Iterable[Failure]) -> tuple[Failure, ...]:
        """Return the failures of operations that are still planned, with their incidents from the latest plan."""
        planned = self._operations_by_subject()
        remaining: list[Failure] = []
        for failure in failures:
            latest = planned.get(failure.operation.subject)
            if latest is None:
                continue
            # Retry timers are kept by incident, and `admit` looks them up by the incidents of the newer plans. So
            # take the operation's own incident, and those that it awaits, from the latest plan.
            regrouped = replace(failure.operation, incident=latest.incident, awaits=latest.awaits)
            remaining.append(replace(failure, operation=regrouped))
        return tuple(remaining)

    def settle(self, failures: Iterable[Failure]) -> None:
        """End a reconcile: schedule the retries of its failures, and count the differences that remain."""
        planned = self._operations_by_subject().values()
        incidents = frozenset(incident_of(operation) for operation in planned)
        self._retries.settle(failures, incidents, self._clock.monotonic())

        reasons = Counter("backoff" if self._is_backed_off(operation) else "failed" for operation in planned)
        self.counts = {**reasons, "deferred": len(self.plan.deferred)}

    # Ending a wait.

    def is_due(self) -> bool:
        """Return whether a retry is due or a backoff has ended."""
        now_s = self._clock.monotonic()
        # `_backed_off` dates from the last plan, so it differs from the timers once one of them has run out.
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

    # Reporting what waits.

    @property
    def failures(self) -> tuple[Failure, ...]:
        """The failed writes that have not succeeded since."""
        return self._retries.failures

    @property
    def state(self) -> str:
        """The backend's state as far as these changes decide it.

        It is "failing" or "backing-off" if a failure or a backoff affects the whole backend, "degraded" if only some
        pods or devices are not enforced, and otherwise "ok".
        """
        # An operation that concerns no particular pod or device concerns the whole backend.
        if any(not failure.operation.concerns for failure in self.failures):
            return "failing"
        if any(not unenforced for unenforced in self._backed_off.values()):
            return "backing-off"
        if self.failures or self._backed_off:
            return "degraded"
        # For a deferred operation it is the other way round: without concerns, it has no effect.
        if any(operation.concerns for operation in self.plan.deferred):
            return "degraded"
        return "ok"

    def findings(self) -> tuple[Finding, ...]:
        """Report failed writes, repairs in backoff, and the pods and devices that they leave unenforced."""
        failed = [
            error("not-applied", failure.operation.subject, f"{failure.code}: {failure.message}")
            for failure in self.failures
        ]
        unenforced = retries.findings(
            self.failures,
            self._backed_off,
            why=f"{_REPEATED_DRIFT}, so its repair is postponed",
            hint=_REPEATED_DRIFT_HINT,
        )
        return (*failed, *self.backoff_findings(), *unenforced)

    def backoff_findings(self) -> tuple[Finding, ...]:
        """Report the repairs in backoff, starting with those that affect the whole backend and so explain its state."""
        now_s = self._clock.monotonic()
        until_s = self._backoff.held(now_s)
        incidents = sorted(until_s, key=lambda incident: not self._affects_whole_backend(incident))
        return tuple(
            error(
                "repair-backoff",
                incident,
                f"{_REPEATED_DRIFT}; next repair in {until_s[incident] - now_s:.0f} s",
                hint=f"{_REPEATED_DRIFT_HINT}; objects needed for node connectivity are still repaired immediately",
            )
            for incident in incidents
        )

    def _update_backed_off(self, plan: Plan, now_s: float) -> None:
        """Find the plan's incidents whose repair must wait, and log those that did not wait in the last plan."""
        candidates = _incidents_subject_to_backoff(plan)
        # `is_held` also starts the delay of an incident that was repaired too often.
        postponed = [incident for incident in candidates if self._backoff.is_held(incident, now_s)]
        for incident in postponed:
            if incident not in self._backed_off:
                self._log.error(
                    "repair-backoff", subject=incident, why=_REPEATED_DRIFT, hint=_REPEATED_DRIFT_HINT
                )
        self._backed_off = {incident: retries.affected_by_backoff(plan, incident) for incident in postponed}

    def _is_backed_off(self, operation: Operation) -> bool:
        """Return whether the operation's own incident, or one that it awaits, is in backoff."""
        return not self._backed_off.keys().isdisjoint(needed_by(operation))

    def _operations_by_subject(self) -> dict[str, Operation]:
        return {operation.subject: operation for operation in self.plan.operations}

    def _affects_whole_backend(self, incident: str) -> bool:
        return incident in self._backed_off and not self._backed_off[incident]


def _incidents_subject_to_backoff(plan: Plan) -> Collection[str]:
    """Return the incidents to repair, in order, except those in which any operation is exempt from backoff."""
    exempt = {incident_of(operation) for operation in plan.operations if not operation.backs_off}
    return dict.fromkeys(incident for incident in _incidents_to_repair(plan) if incident not in exempt)


def _incidents_to_repair(plan: Plan) -> Collection[str]:
    """Return the incidents in which the plan corrects drift, in order and once each."""
    return dict.fromkeys(incident_of(operation) for operation in plan.operations if operation.is_repair)


def _filter_plan(plan: Plan, may_run: Callable[[Operation], bool]) -> Plan:
    operations = tuple(filter(may_run, plan.operations))
    return plan if len(operations) == len(plan.operations) else replace(plan, operations=operations)
