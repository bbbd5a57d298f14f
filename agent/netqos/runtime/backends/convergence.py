"""Bring one backend to a desired state: observe, plan, apply, read back. The backend's exceptions propagate.

A difference that appears while the desired state is unchanged is drift, and the same steps repair it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from netqos.backend import Backend
from netqos.host.clock import Clock
from netqos.model.desired import DesiredState
from netqos.model.plan import SKIPPED, ApplyResult, Failure, ObservedState, Plan
from netqos.runtime.backends.pending import PendingChanges
from netqos.telemetry.logs import get_logger

ROUNDS = 3
"""How often one reconcile applies and reads back before it reports that the backend does not converge."""


@dataclass(slots=True)
class WriteStats:
    """The time of the last write, the operations by (verb, `ok` or `error`), and the reconciles that repaired drift."""

    last_s: float | None = None
    operations: Counter[tuple[str, str]] = field(default_factory=Counter)
    repairs: int = 0


class Convergence:
    """Applies desired states to one backend. `applied` is the last one, or None if the backend's state is unknown."""

    def __init__(self, backend: Backend, clock: Clock, *, pause_loop: Callable[[], None]) -> None:
        """`pause_loop` is called before a plan touches objects that the control loop writes."""
        self.applied: DesiredState | None = None
        self.pending = PendingChanges(backend.name, clock)
        self.stats = WriteStats()
        self._backend = backend
        self._clock = clock
        self._pause_loop = pause_loop
        self._log = get_logger("netqos.runner").bind(backend=backend.name)
        self._observed: ObservedState | None = None
        self._checked_s = 0.0

    async def is_untouched(self) -> bool:
        """Run the backend's drift check. If it passes, the cached observation counts as recent again."""
        now_s = self._clock.monotonic()
        is_untouched = await self._backend.is_untouched()
        if is_untouched:
            self._checked_s = now_s
        return is_untouched

    async def observe(self) -> ObservedState:
        """Read the backend's state and cache it for the next run."""
        self._checked_s = self._clock.monotonic()
        self._observed = await self._backend.observe()
        return self._observed

    def forget(self) -> None:
        """Treat the backend's state as unknown, after a failure."""
        self.applied = self._observed = None

    async def run(
        self, desired: DesiredState, *, must_observe: bool, before_apply: Callable[[Plan], None]
    ) -> ApplyResult:
        """Apply `desired`. Return what was written, and every failure that is still unresolved."""
        is_drift = desired == self.applied
        if must_observe or is_drift:
            self._observed = None
        if must_observe or not is_drift:
            self.pending.retry_now()
        if self._has_new_uplink(desired):
            # Backoff is keyed by names, and a device must not inherit that of its predecessor.
            self.pending.reset_backoff()
        plan = await self._first_plan(desired)
        has_repairs = is_drift and any(operation.is_repair for operation in plan.operations)
        if has_repairs and not await self._backend.is_untouched():
            # A device that was deleted during the observation seems to have lost its objects.
            plan = self._plan(desired, await self.observe())
        applied = 0
        failures: tuple[Failure, ...] = ()
        for attempt in range(ROUNDS):
            if not plan:
                break
            before_apply(plan)
            result = await self._apply(plan)
            if is_drift and attempt == 0:
                self.stats.repairs += self.pending.record_repairs(plan, result)
            plan = self._plan(desired, await self.observe())
            applied += result.applied
            failures = self.pending.still_planned(result.failures)
        self.pending.settle((_convergence_failure(plan),) if plan and not failures else failures)
        self.applied = desired
        return ApplyResult(applied=applied, failures=self.pending.failures)

    def _has_new_uplink(self, desired: DesiredState) -> bool:
        if self.applied is None:
            return False
        known = {uplink.index for uplink in self.applied.uplinks}
        return any(uplink.index not in known for uplink in desired.uplinks)

    async def _first_plan(self, desired: DesiredState) -> Plan:
        """Plan from the cached observation if possible; otherwise observe first."""
        plan = await self._plan_from_cache(desired)
        if plan is not None and plan.disturbs_loop:
            # The cache has outdated values of the loop's objects, whose adjustments pass the drift check.
            self._pause_loop()
            plan = None
        return self._plan(desired, await self.observe()) if plan is None else plan

    async def _plan_from_cache(self, desired: DesiredState) -> Plan | None:
        """Return None unless the cached observation is recent or unchanged. An empty plan needs a drift check."""
        cached = self._observed if self.applied is not None else None
        plan = None
        if cached is not None and self._clock.monotonic() - self._checked_s < cached.trusted_s:
            plan = self._plan(desired, cached)
            if plan:
                return plan
        if cached is not None and await self._backend.is_untouched():
            return self._plan(desired, cached) if plan is None else plan
        return None

    def _plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        return self.pending.admit(self._backend.plan(desired, observed))

    async def _apply(self, plan: Plan) -> ApplyResult:
        if plan.disturbs_loop:
            self._pause_loop()
        result = await self._backend.apply(plan)
        failed = {failure.operation.subject for failure in result.failures}
        self.stats.last_s = self._clock.monotonic()
        self.stats.operations.update(
            (operation.verb.value, "error" if operation.subject in failed else "ok")
            for operation in plan.operations
        )
        self._log.info("applied", operations=len(plan.operations), failures=len(result.failures))
        for operation in plan.operations:
            self._log.debug(operation.verb.value, subject=operation.subject, detail=operation.detail)
        for failure in result.failures:
            if failure.code != SKIPPED:  # one failed root qdisc skips every object below it
                self._log.error(
                    "apply_failed", subject=failure.operation.subject, code=failure.code, why=failure.message
                )
        return result


def _convergence_failure(plan: Plan) -> Failure:
    first = plan.operations[0]
    return Failure(
        operation=first, code="not-settling", message=f"still pending after {ROUNDS} rounds: {first.detail}"
    )
