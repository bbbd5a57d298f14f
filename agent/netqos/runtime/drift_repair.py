"""Apply the desired state to one backend and repair drift: observe, plan, apply, read back.

The reconciler calls `BackendRunner.is_drifted` at every poll, and `BackendRunner.reconcile` if it returns True. A
difference that appears while the desired state is unchanged counts as drift. Repairs of an object that another
process keeps changing are backed off, unless node connectivity depends on them.

Any exception from the backend becomes a finding and a delayed retry, so other backends continue. The control loop is
detached while a plan touches the objects that it writes (`Plan.disturbs_loop`).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

from netqos.backend import Backend, Capabilities, FastPath, LeafCounters
from netqos.engine.backoff import RepairBackoff
from netqos.engine.control.state import LoopPolicy
from netqos.errors import NetqosError
from netqos.host.clock import Clock
from netqos.model.desired import NOTHING, DesiredState
from netqos.model.health import Finding, error
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.model.plan import SKIPPED, ApplyResult, Failure, ObservedState, Operation, Plan, Verb
from netqos.model.traffic import Unit
from netqos.runtime import retries
from netqos.runtime.loop.thread import FastLoop
from netqos.runtime.loop.tick import Attachment
from netqos.runtime.retries import RetryTracker, incident_of, needed_by
from netqos.settings.values import LoopSettings
from netqos.status.view import BackendView
from netqos.telemetry.logs import get_logger

DEADLINE_S = 20.0
"""Timeout of one probe, drift check or reconcile."""
ROUNDS = 3
"""How often one reconcile applies and reads back before it reports that the backend does not converge."""

_REPEATED_DRIFT = "another process keeps changing it"
_REPEATED_DRIFT_HINT = (
    "stop the other software that changes it and run `netqosctl reconcile`, or disable this backend"
)

Policies = Callable[[DesiredState, FastPath], Mapping[Unit, LoopPolicy]]


class BackendRunner:
    """Keeps one backend at the desired state."""

    def __init__(self, backend: Backend, loop: FastLoop, policies: Policies, clock: Clock) -> None:
        """`policies` returns the control loop's policy for each unit of a fast path, given a desired state."""
        self.backend = backend
        self.loop = loop
        self._policies = policies
        self._clock = clock
        self._log = get_logger("netqos.runner").bind(backend=backend.name)
        self._backoff = RepairBackoff()
        self._capabilities: Capabilities | None = None
        self._applied: DesiredState | None = None
        self._observed: ObservedState | None = None
        self._checked_s = 0.0
        self._result: ApplyResult | None = None
        self._applied_s: float | None = None
        self._plan_findings: tuple[Finding, ...] = ()
        self._modes: Mapping[Direction, str] = {}
        self._problem: Finding | None = None
        self._must_observe = False
        self._planned: dict[str, Operation] = {}
        self._deferred: tuple[Operation, ...] = ()
        self._pending: Mapping[str, int] = {}
        self._backed_off: dict[str, tuple[retries.Denied, ...]] = {}
        self._outstanding = RetryTracker()
        self._repairs = 0
        self._operations: dict[tuple[str, str], int] = {}

    def needs(self, desired: DesiredState) -> bool:
        """Return whether `desired` has not been applied yet, or a fresh observation was requested."""
        return self._must_observe or desired != self._applied

    def request_observation(self) -> None:
        """Force the next pass to observe the backend. Thread-safe."""
        self._must_observe = True

    def set_loop_settings(self, settings: LoopSettings) -> None:
        """Apply new loop settings. The loop is detached, and the next pass attaches it with the new thresholds."""
        if settings != self.loop.settings:
            self.loop.settings = settings
            self.loop.detach()
            self.request_observation()

    def skip_backoff(self) -> None:
        """Let the next pass ignore repair backoff, on an operator's request."""
        self._backoff.insist(self._clock.monotonic())

    @property
    def is_cleaned_up(self) -> bool:
        """Whether all of this backend's objects have been removed."""
        return self._applied == NOTHING and self.is_working and not self._outstanding.failures

    async def probe(self) -> bool:
        """Return whether the backend is available. It is probed until it is, and not again after that."""
        try:
            async with asyncio.timeout(DEADLINE_S):
                return await self._probe()
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._fail("probe", problem)
            return False

    @property
    def is_available(self) -> bool:
        """Whether the last probe succeeded."""
        return self._capabilities is not None and self._capabilities.available

    @property
    def is_working(self) -> bool:
        """Whether the backend is available and its last pass completed, even if single operations failed."""
        return self.is_available and self._problem is None

    @property
    def has_deferred(self) -> bool:
        """Whether the last plan left changes that wait for a source."""
        return bool(self._deferred)

    @property
    def capabilities(self) -> Capabilities | None:
        """The result of the last probe, or None before the first."""
        return self._capabilities

    async def is_drifted(self) -> bool:
        """Return whether the backend's objects may have drifted, or a retry or postponed repair is due."""
        if self._applied is None:
            return False
        now_s = self._clock.monotonic()
        if self._backed_off and self._backed_off.keys() != self._backoff.held(now_s).keys():
            return True
        if self._outstanding.is_due(now_s):
            return True
        try:
            async with asyncio.timeout(DEADLINE_S):
                is_untouched = await self.backend.is_untouched()
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._fail("is_untouched", problem)
            return True
        if is_untouched:
            self._checked_s = now_s
        return not is_untouched

    async def reconcile(self, desired: DesiredState) -> ApplyResult:
        """Bring the backend to `desired`, repairing any drift. Return what was written and what failed."""
        if self._must_observe or desired == self._applied:
            self._observed = None
        if self._must_observe or desired != self._applied:
            self._outstanding.notice()
        self._must_observe = False
        try:
            async with asyncio.timeout(DEADLINE_S):
                result = await self._converge(desired)
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._applied = self._observed = None
            return self._fail("reconcile", problem)
        self._problem = None
        self._result = result
        return result

    async def preview(self, desired: DesiredState) -> Plan:
        """Return the plan that `reconcile` would apply, with findings about earlier failures."""
        async with asyncio.timeout(DEADLINE_S):
            if not await self._probe():
                return Plan(backend=self.backend.name, findings=self.findings())
            observed = await self._observe()
            # Observing resets the backend's drift detection, so the next pass must observe again.
            self._must_observe = True
            plan = self.backend.plan(desired, observed)
            deferred = retries.deferred_findings(self.backend.name, plan.deferred)
            return replace(plan, findings=(*plan.findings, *self._unapplied(), *deferred))

    async def counters(self) -> Mapping[PodUid, tuple[LeafCounters, ...]]:
        """Return the per-pod counters, or nothing if the backend fails to read them."""
        try:
            async with asyncio.timeout(DEADLINE_S):
                return await self.backend.counters()
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._log.warning("counters_failed", problem=str(problem))
            return {}

    def view(self) -> BackendView:
        """Return the backend's status."""
        return BackendView(
            name=self.backend.name,
            state=self._state(),
            capabilities=self._capabilities,
            last_result=self._result,
            last_applied_s=self._applied_s,
            findings=self.findings(),
            operations=dict(self._operations),
            repairs=self._repairs,
            pending=self._pending,
            modes=self._modes,
        )

    def findings(self) -> tuple[Finding, ...]:
        """Return the findings from the probe, the last plan, failed writes and deferred changes."""
        capability = self._capabilities.findings if self._capabilities is not None else ()
        deferred = retries.deferred_findings(self.backend.name, self._deferred)
        return (*capability, *self._plan_findings, *self._unapplied(), *deferred)

    def _unapplied(self) -> tuple[Finding, ...]:
        """Report failed writes and repairs in backoff."""
        if self._problem is not None:
            return (self._problem, *self._backoff_findings())
        failed = [
            error("not-applied", one.operation.subject, f"{one.code}: {one.message}")
            for one in self._outstanding.failures
        ]
        denied = retries.findings(
            self._outstanding.failures,
            self._backed_off,
            why=f"{_REPEATED_DRIFT}, so its repair is postponed",
            hint=_REPEATED_DRIFT_HINT,
        )
        return (*failed, *self._backoff_findings(), *denied)

    async def close(self) -> None:
        """Stop the control loop and close the backend, leaving the enforcement in place."""
        self.loop.stop()
        await self.backend.close()

    async def _converge(self, desired: DesiredState) -> ApplyResult:
        if not await self._probe():
            return ApplyResult()
        if self._has_new_uplink(desired):
            # Backoff is keyed by names, and a device must not inherit that of its predecessor.
            self._backoff = RepairBackoff()
        plan = await self._first_plan(desired)
        is_drift = desired == self._applied
        applied = 0
        failures: tuple[Failure, ...] = ()
        for attempt in range(ROUNDS):
            if not plan:
                break
            result = await self._apply(plan)
            if is_drift and attempt == 0:
                self._record_drift_repairs(plan, result)
            plan = self._next_plan(desired, await self._observe())
            applied += result.applied
            failures = tuple(self._still_planned(result.failures))
        if plan and not failures:
            failures = (_convergence_failure(plan),)
        planned = frozenset(map(incident_of, self._planned.values()))
        self._outstanding.settle(failures, planned, self._clock.monotonic())
        self._pending = self._count_pending()
        self._finish(desired)
        return ApplyResult(applied=applied, failures=self._outstanding.failures)

    def _has_new_uplink(self, desired: DesiredState) -> bool:
        if self._applied is None:
            return False
        known = {one.index for one in self._applied.uplinks}
        return any(one.index not in known for one in desired.uplinks)

    def _count_pending(self) -> Mapping[str, int]:
        """Count the differences that the last read-back left, by reason."""
        reasons = Counter(
            "failed" if self._backed_off.keys().isdisjoint(needed_by(one)) else "backoff"
            for one in self._planned.values()
        )
        return {**reasons, "deferred": len(self._deferred)}

    async def _first_plan(self, desired: DesiredState) -> Plan:
        """Plan from the cached observation if it is recent or unchanged; otherwise observe first.

        An empty plan always needs a drift check or a fresh observation.
        """
        cached = self._observed if self._applied is not None else None
        plan = None
        if cached is not None and self._clock.monotonic() - self._checked_s < cached.trusted_s:
            plan = self._next_plan(desired, cached)
            if plan:
                return plan
        if cached is not None and await self.backend.is_untouched():
            return self._next_plan(desired, cached) if plan is None else plan
        return self._next_plan(desired, await self._observe())

    async def _probe(self) -> bool:
        if not self.is_available:
            self._capabilities = await self.backend.probe()
        return self.is_available

    async def _observe(self) -> ObservedState:
        """Read the backend's state and cache it for the next pass."""
        self._checked_s = self._clock.monotonic()
        self._observed = await self.backend.observe()
        return self._observed

    def _next_plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        """Plan, leaving out operations in repair backoff and those whose retry is not due."""
        plan = self.backend.plan(desired, observed)
        self._plan_findings, self._deferred, self._modes = plan.findings, plan.deferred, plan.modes
        self._planned = {one.subject: one for one in plan.operations}
        return self._skip_waiting_retries(self._skip_backed_off(plan))

    def _still_planned(self, failures: Iterable[Failure]) -> Iterator[Failure]:
        """Yield the failures of operations that are still planned, with their incidents from the latest plan."""
        for one in failures:
            planned = self._planned.get(one.operation.subject)
            if planned is not None:
                explained = replace(one.operation, incident=planned.incident, awaits=planned.awaits)
                yield replace(one, operation=explained)

    async def _apply(self, plan: Plan) -> ApplyResult:
        if plan.disturbs_loop:
            self.loop.detach()
        result = await self.backend.apply(plan)
        self._applied_s = self._clock.monotonic()
        self._count(plan, result)
        self._log.info("applied", operations=len(plan.operations), failures=len(result.failures))
        for operation in plan.operations:
            self._log.debug(operation.verb.value, subject=operation.subject, detail=operation.detail)
        for failure in result.failures:
            if failure.code != SKIPPED:  # one failed root qdisc skips every object below it
                self._log.error(
                    "apply_failed", subject=failure.operation.subject, code=failure.code, why=failure.message
                )
        return result

    def _finish(self, desired: DesiredState) -> None:
        """Record `desired` as applied, and attach the control loop if any unit is shaped by level.

        A fast path is bound to the limits that were planned when it was created, so changed policies need a new one.
        """
        self._applied = desired
        attached = self.loop.path
        if attached is not None and self._applied_policies(desired, attached) == self.loop.policies:
            return
        self.loop.detach()
        path = self.backend.fast_path() if desired.enabled else None
        policies = self._applied_policies(desired, path) if path is not None else {}
        if path is not None and policies:
            self.loop.attach(Attachment(path=path, policies=policies))
        elif path is not None:
            path.close()

    def _applied_policies(self, desired: DesiredState, path: FastPath) -> Mapping[Unit, LoopPolicy]:
        """Leave out the directions whose levels are deferred: the loop would write a part of the new values."""
        policies = self._policies(desired, path)
        outdated = {concern for one in self._deferred for concern in one.concerns}
        paused = {
            unit.direction for unit in policies if unit.device in outdated or unit.direction.value in outdated
        }
        return {unit: policy for unit, policy in policies.items() if unit.direction not in paused}

    def _skip_backed_off(self, plan: Plan) -> Plan:
        now_s = self._clock.monotonic()
        incidents = dict.fromkeys(map(incident_of, plan.operations))
        postponed = [incident for incident in incidents if self._backoff.is_held(incident, now_s)]
        for incident in postponed:
            if incident not in self._backed_off:
                self._log.error(
                    "repair-backoff", subject=incident, why=_REPEATED_DRIFT, hint=_REPEATED_DRIFT_HINT
                )
        self._backed_off = {incident: retries.affected_by_backoff(plan, incident) for incident in postponed}
        return _filter_plan(
            plan, lambda one: one.is_vital or self._backed_off.keys().isdisjoint(needed_by(one))
        )

    def _skip_waiting_retries(self, plan: Plan) -> Plan:
        now_s = self._clock.monotonic()
        return _filter_plan(plan, lambda one: not self._outstanding.waits(one, now_s))

    def _record_drift_repairs(self, plan: Plan, result: ApplyResult) -> None:
        """Count and log drift repairs and feed the backoff.

        Retries of failed writes do not count. Nor do objects that vanished with their device, which the drift check
        can notice before the desired state drops the device.
        """
        now_s = self._clock.monotonic()
        incidents = dict.fromkeys(incident_of(one) for one in plan.operations if one.is_repair)
        vanished = {incident_of(one.operation) for one in result.failures if one.code == "ENODEV"}
        repaired = [one for one in incidents if one not in self._outstanding and one not in vanished]
        self._repairs += bool(repaired)
        for incident in repaired:
            if incident not in self._backed_off:
                self._backoff.repaired(incident, now_s)
                self._log.warning("drift_repaired", subject=incident)

    def _count(self, plan: Plan, result: ApplyResult) -> None:
        failed = {failure.operation.subject for failure in result.failures}
        for operation in plan.operations:
            key = (operation.verb.value, "error" if operation.subject in failed else "ok")
            self._operations[key] = self._operations.get(key, 0) + 1

    def _fail(self, action: str, problem: Exception) -> ApplyResult:
        code = "timeout" if isinstance(problem, TimeoutError) else type(problem).__name__
        text = str(problem) or f"no response within {DEADLINE_S:g} s"
        if not isinstance(problem, NetqosError):
            self._log.exception("backend_failed", action=action)
        hint = problem.hint if isinstance(problem, NetqosError) else "see the daemon's log; it will retry"
        self._problem = error(
            "backend-failed", f"backend {self.backend.name}", f"{action}: {text}", hint=hint
        )
        operation = Operation(verb=Verb.CHANGE, subject=f"backend {self.backend.name}", detail=action)
        self._result = ApplyResult(failures=(Failure(operation=operation, code=code, message=text),))
        return self._result

    def _state(self) -> str:
        if self._capabilities is not None and not self.is_available:
            return "unavailable"
        if self._problem is not None:
            return "failing"
        unresolved = self._outstanding.failures
        if unresolved and not all(one.operation.concerns for one in unresolved):
            return "failing"
        if not all(self._backed_off.values()):
            return "backing-off"
        if unresolved or self._backed_off or any(one.concerns for one in self._deferred):
            return "degraded"
        return "off" if self._applied in (None, NOTHING) else "ok"

    def _backoff_findings(self) -> tuple[Finding, ...]:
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


def _filter_plan(plan: Plan, predicate: Callable[[Operation], bool]) -> Plan:
    operations = tuple(filter(predicate, plan.operations))
    return plan if len(operations) == len(plan.operations) else replace(plan, operations=operations)


def _convergence_failure(plan: Plan) -> Failure:
    first = plan.operations[0]
    return Failure(
        operation=first, code="not-settling", message=f"still pending after {ROUNDS} rounds: {first.detail}"
    )
