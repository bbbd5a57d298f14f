"""The host interface of the contract suite, and the helpers that its checks share."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Hashable, Mapping

from netqos.backend import Backend
from netqos.errors import NetqosError
from netqos.model.desired import DesiredState
from netqos.model.plan import Plan

Scenario = Callable[["Session"], Awaitable[None]]


class Harness(ABC):
    """One test host, which starts without any of the backend's objects."""

    @abstractmethod
    def backend(self) -> Backend:
        """Create a backend on this host. A second call simulates a daemon restart."""

    @abstractmethod
    def drift(self) -> None:
        """Change or delete one managed object, as another process might."""

    @abstractmethod
    def fail_next(self, times: int) -> None:
        """Make the next `times` writes fail."""

    def heal(self) -> None:  # noqa: B027 - optional hook
        """Undo `fail_next`. Override this if the host cannot count failures."""

    def foreign(self) -> object:
        """Return a comparable snapshot of the host's foreign objects."""
        return None

    def comparable(self, ours: Mapping[Hashable, object]) -> object:
        """Strip the details of observed objects that may depend on the order of earlier changes."""
        return dict(ours)

    def close(self) -> None:  # noqa: B027 - optional hook
        """Release the host."""


class Session:
    """Tracks the backends of one check and closes them when it ends."""

    def __init__(self, harness: Harness) -> None:
        """Start with no backends."""
        self.harness = harness
        self._backends: list[Backend] = []

    async def start(self) -> Backend:
        """Create a backend and probe it, as the agent does at startup."""
        backend = self.harness.backend()
        self._backends.append(backend)
        await backend.probe()
        return backend

    async def ours(self, backend: Backend) -> object:
        """Return a comparable snapshot of the managed objects."""
        return self.harness.comparable((await backend.observe()).ours)

    async def run(self, scenario: Scenario) -> None:
        """Run a scenario, then close its backends."""
        try:
            await scenario(self)
        finally:
            for backend in self._backends:
                await backend.close()


async def converge(backend: Backend, desired: DesiredState) -> Plan:
    """Observe, plan and apply once, and return the plan. Asserts that every operation succeeds."""
    plan = backend.plan(desired, await backend.observe())
    if plan:
        result = await backend.apply(plan)
        assert result.ok, result.failures
        assert result.applied > 0, "a non-empty plan must write something"
    return plan


async def expect_settled(backend: Backend, desired: DesiredState) -> None:
    """Assert that the plan for `desired` is empty."""
    plan = backend.plan(desired, await backend.observe())
    assert not plan, (
        f"still to do: {[(operation.verb, operation.subject, operation.detail) for operation in plan.operations]}"
    )


async def succeeds(backend: Backend, plan: Plan) -> bool:
    """Apply a plan and return whether it succeeded. A `NetqosError` counts as a reported failure."""
    try:
        return (await backend.apply(plan)).ok
    except NetqosError:
        return False
