"""Run one backend on behalf of the reconciler: probe it, call it with a deadline, and report its state.

Any exception from the backend becomes a finding and a delayed retry, so other backends continue. The reconciler calls
`BackendRunner.is_drifted` at every poll, and `BackendRunner.reconcile` if it returns True.
`netqos.runtime.backends.convergence` does the writing. One lock keeps the backend's async calls from overlapping.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from netqos.backend import Backend, Balancing, Capabilities, Discoverable, Dividing
from netqos.errors import NetqosError
from netqos.host.clock import Clock
from netqos.model.desired import NOTHING, DesiredState
from netqos.model.health import Finding, Severity, error
from netqos.model.levels import Direction
from netqos.model.plan import ApplyResult, Failure, Operation, Plan, Verb
from netqos.model.weights import NO_WEIGHTS, Weights
from netqos.runtime.backends import retries
from netqos.runtime.backends.convergence import Convergence
from netqos.runtime.loop.attach import Policies, attach_loop
from netqos.runtime.loop.thread import FastLoop
from netqos.settings.values import LoopSettings
from netqos.status.rates.reading import Leaves
from netqos.status.view import BackendView
from netqos.telemetry.logs import get_logger

DEADLINE_S = 20.0
"""Timeout of one drift check or reconcile."""

PROBE_DEADLINE_S = 60.0
"""Timeout of one probe. The BPF verifier needs seconds of CPU time, which a busy node grants slowly."""

OPERATION_S = 0.2
"""The further time for each planned operation. Attaching a program waits for an RCU grace period."""


def extend_deadline(deadline: asyncio.Timeout, plan: Plan) -> None:
    """Give a plan that is about to be applied the time that its operations may take."""
    if (end_s := deadline.when()) is not None:
        deadline.reschedule(end_s + OPERATION_S * len(plan.operations))


def _at_most_warning(finding: Finding) -> Finding:
    return replace(finding, severity=Severity.WARNING) if finding.severity is Severity.ERROR else finding


class BackendRunner:
    """Keeps one backend at the desired state."""

    def __init__(self, backend: Backend, loop: FastLoop, policies: Policies, clock: Clock) -> None:
        """`loop` is the backend's own control loop. Set `is_optional` while nothing depends on the backend."""
        self.is_optional = False
        self.is_writing = False
        self.backend = backend
        self.loop = loop
        self._policies = policies
        self._convergence = Convergence(backend, clock, pause_loop=loop.detach)
        self._log = get_logger("netqos.runner").bind(backend=backend.name)
        self._capabilities: Capabilities | None = None
        self._result: ApplyResult | None = None
        self._problem: Finding | None = None
        self._must_observe = False
        self._lock = asyncio.Lock()
        self._is_closed = False
        self._has_weights = False
        self._clock = clock
        self._raised_s: Mapping[tuple[str, str], float] = {}

    def needs(self, desired: DesiredState) -> bool:
        """Return whether `desired` has not been applied yet, or a fresh observation was requested."""
        return self._must_observe or desired != self._convergence.applied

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
        self._convergence.pending.skip_backoff()

    @property
    def is_cleaned_up(self) -> bool:
        """Whether all of this backend's objects have been removed."""
        return (
            self._convergence.applied == NOTHING
            and self._can_clean_up
            and self._problem is None
            and not self._convergence.pending.failures
        )

    @property
    def _can_clean_up(self) -> bool:
        return self.is_available or (self._capabilities is not None and self._capabilities.can_clean_up)

    async def probe(self) -> bool:
        """Return whether the backend is available. It is probed until it is, and not again after that."""
        if self.is_available:
            return True
        try:
            async with self._lock, asyncio.timeout(PROBE_DEADLINE_S):
                return await self._probe()
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._fail("probe", problem)
            return False

    @property
    def is_available(self) -> bool:
        """Whether the last probe succeeded."""
        return self._capabilities is not None and self._capabilities.available

    @property
    def cannot_run(self) -> bool:
        """Whether the backend has been probed without success."""
        return not self.is_available and (self._capabilities is not None or self._problem is not None)

    @property
    def is_working(self) -> bool:
        """Whether the backend is available and its last pass completed, even if single operations failed."""
        return self.is_available and self._problem is None

    @property
    def can_take_over(self) -> bool:
        """Whether the backend has applied a complete state, apart from failures that concern single pods or devices."""
        applied = self._convergence.applied
        if not self.is_working or applied is None or not applied.complete or applied.lacks_uplink:
            return False
        if self._convergence.pending.plan.is_obstructed:
            return False
        shared = {*(uplink.name for uplink in applied.uplinks), *(direction.value for direction in Direction)}
        concerns = (failure.operation.concerns for failure in self._convergence.pending.failures)
        return all(subjects and shared.isdisjoint(subjects) for subjects in concerns)

    @property
    def has_deferred(self) -> bool:
        """Whether the last plan left changes that wait for a source."""
        return bool(self._convergence.pending.plan.deferred)

    @property
    def capabilities(self) -> Capabilities | None:
        """The result of the last probe, or None before the first."""
        return self._capabilities

    async def is_absent(self) -> bool:
        """Return whether the backend is known to have no objects in the kernel."""
        try:
            async with self._lock, asyncio.timeout(DEADLINE_S):
                return isinstance(self.backend, Discoverable) and not await self.backend.has_objects()
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._fail("has_objects", problem)
            return False

    async def is_drifted(self) -> bool:
        """Return whether the backend's objects may have drifted, or a retry or postponed repair is due."""
        if self._convergence.applied is None:
            return False
        try:
            async with self._lock, asyncio.timeout(DEADLINE_S):
                if self._is_closed:
                    return False
                return self._convergence.pending.is_due() or not await self._convergence.is_untouched()
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._fail("is_untouched", problem)
            return True

    async def reconcile(self, desired: DesiredState) -> ApplyResult:
        """Bring the backend to `desired`, repairing any drift. Return what was written and what failed."""
        must_observe = self._must_observe
        self._must_observe = False
        result = ApplyResult()
        try:
            async with self._lock, asyncio.timeout(DEADLINE_S) as deadline:
                self.is_writing = True
                if await self._probe() or (desired is NOTHING and self._can_clean_up and not self._is_closed):
                    result = await self._convergence.run(
                        desired, must_observe=must_observe, before_apply=partial(extend_deadline, deadline)
                    )
                    deferred = self._convergence.pending.plan.deferred
                    attach_loop(self.loop, self.backend, desired, policies=self._policies, deferred=deferred)
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._convergence.forget()
            return self._fail("reconcile", problem)
        finally:
            self.is_writing = False
        self._problem = None
        self._result = result
        raised = ((finding.code, finding.subject) for finding in self._convergence.pending.plan.findings)
        self._raised_s = {key: self._raised_s.get(key, self._clock.monotonic()) for key in raised}
        return result

    async def preview(self, desired: DesiredState) -> Plan:
        """Return the plan that `reconcile` would apply, with findings about earlier failures."""
        async with self._lock, asyncio.timeout(DEADLINE_S):
            if not await self._probe():
                return Plan(backend=self.backend.name, findings=self.findings())
            observed = await self._convergence.observe()
            # Observing resets the backend's drift detection, so the next pass must observe again.
            self._must_observe = True
            plan = self.backend.plan(desired, observed)
            deferred = retries.deferred_findings(self.backend.name, plan.deferred)
            return replace(plan, findings=(*plan.findings, *self._unapplied(), *deferred))

    async def counters(self) -> Leaves | None:
        """Return the per-pod counters, or None if the backend is closed or fails to read them."""
        try:
            async with self._lock, asyncio.timeout(DEADLINE_S):
                return None if self._is_closed else await self.backend.counters()
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._log.warning("counters_failed", problem=str(problem))
            return None

    async def balance(self) -> bool:
        """Call `Balancing.balance`, whose exceptions propagate. After a failed pass, only ask to be called again."""
        async with self._lock, asyncio.timeout(DEADLINE_S):
            if self._is_closed or not (self.is_available and isinstance(self.backend, Balancing)):
                return False
            return self._problem is not None or await self.backend.balance()

    async def set_weights(self, weights: Weights) -> bool:
        """Call `Dividing.set_weights`, whose exceptions propagate. Return whether the backend could be asked."""
        async with self._lock, asyncio.timeout(DEADLINE_S):
            if self._is_closed or not (self.is_available and isinstance(self.backend, Dividing)):
                return False
            self._has_weights |= weights != NO_WEIGHTS
            await self.backend.set_weights(weights)
            return True

    def view(self) -> BackendView:
        """Return the backend's status."""
        pending = self._convergence.pending
        stats = self._convergence.stats
        return BackendView(
            name=self.backend.name,
            state=self._state(),
            capabilities=self._capabilities,
            last_result=self._result,
            last_applied_s=stats.last_s,
            findings=self.findings(),
            operations=dict(stats.operations),
            repairs=stats.repairs,
            pending=pending.counts,
            modes=pending.plan.modes,
            raised_s=self._raised_s,
            has_weights=isinstance(self.backend, Dividing),
        )

    def findings(self) -> tuple[Finding, ...]:
        """Return the findings from the probe, the last plan, failed writes and deferred changes."""
        plan = self._convergence.pending.plan
        capability = self._capabilities.findings if self._capabilities is not None else ()
        if self.is_optional:
            capability = tuple(map(_at_most_warning, capability))
        deferred = retries.deferred_findings(self.backend.name, plan.deferred)
        return (*capability, *plan.findings, *self._unapplied(), *deferred)

    async def close(self) -> None:
        """Stop the control loop and close the backend, leaving all enforcement but the pods' weights in place."""
        try:
            if self._has_weights:
                await self.set_weights(NO_WEIGHTS)
        except Exception as problem:  # noqa: BLE001 - a plugin must not crash the daemon
            self._fail("set_weights", problem)
        async with self._lock:
            self._is_closed = True
            self.loop.stop()
            await self.backend.close()

    async def _probe(self) -> bool:
        if self._is_closed:  # while the caller waited for the lock; a call would open the sockets again
            return False
        if not self.is_available:
            self._capabilities = await self.backend.probe()
        return self.is_available

    def _unapplied(self) -> tuple[Finding, ...]:
        """Report why changes are not applied. A failure of the whole backend replaces those of single writes."""
        pending = self._convergence.pending
        return pending.findings() if self._problem is None else (self._problem, *pending.backoff_findings())

    def _fail(self, action: str, problem: Exception) -> ApplyResult:
        code = "timeout" if isinstance(problem, TimeoutError) else type(problem).__name__
        deadline_s = PROBE_DEADLINE_S if action == "probe" else DEADLINE_S
        text = str(problem) or f"no response within {deadline_s:g} s and the time for its operations"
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
        state = self._convergence.pending.state
        return "off" if state == "ok" and self._convergence.applied in (None, NOTHING) else state
