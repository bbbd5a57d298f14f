"""Decide what a disabled backend enforces during a switch. It is emptied only once its successor is in the kernel."""

from __future__ import annotations

from dataclasses import replace

from netqos.model.desired import NOTHING, DesiredState
from netqos.model.health import Finding, error, warning
from netqos.runtime.backends.choice import EBPF
from netqos.runtime.backends.registry import BackendSet
from netqos.runtime.backends.runner import BackendRunner


class Succession:
    """The switches in progress. The successors are the enabled backends, which run first in each pass."""

    def __init__(self, backend_set: BackendSet) -> None:
        """Start with no switch."""
        self._backends = backend_set
        self._standing_in: set[str] = set()
        self._leaving: set[str] = set()

    @property
    def successors(self) -> dict[str, BackendRunner]:
        """The enabled backends' runners."""
        enabled = self._backends.choice.names
        return {name: runner for name, runner in self._backends.runners.items() if name in enabled}

    def end(self, name: str) -> None:
        """Forget the switch away from a backend, because it is enabled again or has been emptied."""
        self._standing_in.discard(name)
        self._leaving.discard(name)

    def start_handover(self, name: str) -> bool:
        """Return whether a disabled backend must now give up the root qdiscs for which a successor waits.

        It does not take them back if the successor then fails, or both would replace them in every pass.
        """
        codes = (finding.code for runner in self.successors.values() for finding in runner.findings())
        if name in self._leaving or not self._is_replaced() or "foreign-root-qdisc" not in codes:
            return False
        self._leaving.add(name)
        return True

    async def target(self, name: str, desired: DesiredState) -> DesiredState:
        """Return the desired state of a disabled backend."""
        if self._is_replaced():
            return NOTHING
        # The state folder still lists a backend after a reboot. Building it again would shape every packet twice.
        is_new = name not in self._standing_in and name not in self._leaving
        if is_new and self._can_run() and await self._backends.runners[name].is_absent():
            return NOTHING
        self._standing_in.add(name)
        return replace(desired, is_leaving=True) if name in self._leaving else desired

    def expected_target(self, desired: DesiredState) -> DesiredState:
        """Return what `target` gives once the successors have applied `desired` without a failure."""
        will_be_replaced = self._can_run() and desired.complete and not desired.lacks_uplink
        return NOTHING if desired is NOTHING or will_be_replaced or self._is_replaced() else desired

    def findings(self) -> tuple[Finding, ...]:
        """Report the disabled backends that still enforce, or that no backend can run."""
        choice = self._backends.choice
        runners = self._backends.runners
        if self._is_replaced():
            return ()
        if all(runner.cannot_run for runner in runners.values()):
            tried = ", ".join(choice.names if choice.setting else (*choice.names, EBPF))
            message = f"no backend can run (tried: {tried}), so netqosd applies no level or limit"
            return (
                error("no-backend", "node", message, hint="run `netqosctl doctor` to see what they need"),
            )
        return tuple(
            warning(
                "backend-stands-in",
                f"backend {name}",
                f"disabled, but still enforcing because no enabled backend ({', '.join(choice.names)}) can replace "
                "it yet",
                hint="see the other findings and `netqosctl doctor`, or add this one to `backends` again",
            )
            for name in runners
            if name not in choice.names
        )

    def _is_replaced(self) -> bool:
        """An empty list of backends asks for no shaping, and so needs no successor."""
        return not self._backends.choice.names or any(
            runner.can_take_over for runner in self.successors.values()
        )

    def _can_run(self) -> bool:
        return any(runner.is_available for runner in self.successors.values())
