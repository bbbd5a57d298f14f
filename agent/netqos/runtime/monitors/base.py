"""The interface of a monitor."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass

from netqos.engine.control.reasons import DecisionContext
from netqos.host.clock import Clock
from netqos.model.health import Finding
from netqos.model.levels import Direction
from netqos.runtime.counters import Counters
from netqos.runtime.reconciler import Reconciler
from netqos.status.view import AgentView


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """Everything that a monitor reads. It changes shaping only through `netqos.runtime.monitors.controls`."""

    counters: Counters
    reconciler: Reconciler
    view: Callable[[], AgentView]
    clock: Clock

    def decisions(self, *directions: Direction) -> list[DecisionContext]:
        """Return the control loops' latest decisions."""
        views = (runner.loop.view() for runner in self.reconciler.backend_set.runners.values())
        return [
            context for view in views for unit, context in view.newest.items() if unit.direction in directions
        ]


class Monitor(ABC):
    """A periodic check. Its `findings` appear in every output."""

    findings: tuple[Finding, ...] = ()

    def __init__(self) -> None:
        """Start without a reading."""
        self.reset()

    @abstractmethod
    def reset(self) -> None:
        """Forget all readings and results."""

    def fail(self, reason: str) -> None:  # noqa: ARG002 - for a monitor that shows a state
        """Withdraw the results, because `check` has a bug or keeps failing."""
        self.reset()

    @abstractmethod
    async def check(self, sources: Sources) -> float:
        """Update the results, and return the seconds until the next check.

        Let a failed request to the kernel raise its error. The registry logs it, and reports it if it lasts.
        """

    async def pause(self, seconds: float) -> None:
        """Wait until the next check is due."""
        await asyncio.sleep(seconds)

    async def close(self) -> None:  # noqa: B027 - most monitors own nothing
        """Release the monitor's sockets and kernel objects."""
