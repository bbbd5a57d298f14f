"""The interface of a monitor."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass

from netqos.host.clock import Clock
from netqos.model.health import Finding
from netqos.runtime.counters import Counters
from netqos.runtime.reconciler import Reconciler
from netqos.status.view import AgentView


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """Everything that a monitor reads."""

    counters: Counters
    reconciler: Reconciler
    view: Callable[[], AgentView]
    clock: Clock


class Monitor(ABC):
    """A periodic check. Its `findings` appear in every output."""

    findings: tuple[Finding, ...] = ()

    def __init__(self) -> None:
        """Start without a reading."""
        self.reset()

    @abstractmethod
    def reset(self) -> None:
        """Forget all readings and results. This is also called after `check` has raised an exception."""

    @abstractmethod
    async def check(self, sources: Sources) -> float:
        """Update the results, and return the seconds until the next check."""

    async def close(self) -> None:  # noqa: B027 - most monitors own nothing
        """Release the monitor's sockets and kernel objects."""
