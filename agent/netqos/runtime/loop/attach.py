"""Attach a backend's control loop to the shaping points of the state that was just applied."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from netqos.backend import Backend, FastPath
from netqos.engine.control.state import LoopPolicy
from netqos.model.desired import DesiredState
from netqos.model.plan import Operation
from netqos.model.traffic import Unit
from netqos.runtime.loop.thread import FastLoop
from netqos.runtime.loop.tick import Attachment

Policies = Callable[[DesiredState, FastPath], Mapping[Unit, LoopPolicy]]
"""Returns the control loop's policy for each unit of a fast path, given a desired state."""


def attach_loop(
    loop: FastLoop,
    backend: Backend,
    desired: DesiredState,
    *,
    policies: Policies,
    deferred: Iterable[Operation],
) -> None:
    """Attach the loop if any unit is shaped by level, and detach it otherwise.

    A fast path is bound to the limits that were planned when it was created, so changed policies need a new one. A
    direction whose levels are `deferred` is left out, because the loop would write a part of the new values.
    """
    outdated = {concern for operation in deferred for concern in operation.concerns}

    def applied_policies(path: FastPath) -> Mapping[Unit, LoopPolicy]:
        unit_policies = policies(desired, path)
        paused = {
            unit.direction
            for unit in unit_policies
            if unit.device in outdated or unit.direction.value in outdated
        }
        return {unit: policy for unit, policy in unit_policies.items() if unit.direction not in paused}

    attached = loop.path
    if attached is not None and applied_policies(attached) == loop.policies:
        return
    loop.detach()
    path = backend.fast_path() if desired.enabled else None
    if path is None:
        return
    if applied := applied_policies(path):
        loop.attach(Attachment(path=path, policies=applied))
    else:
        path.close()
