"""Recognise that a plan for single pods has been carried out, without building its layout again.

Every write is followed by an observation and another plan, which is normally empty. At hundreds of pods, that plan
would cost as much as the first.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from netqos.backend.layout_inputs import layout_inputs
from netqos.model.desired import DesiredState
from netqos_tc.model import edits
from netqos_tc.model.keys import ClassKey, ElementKey, QueueKey, RedirectKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.topology import Hook
from netqos_tc.plan.desired import KernelFeatures, TcPlan

_FOLLOWING_WRITES: Final = frozenset({"expected", "last_minors", "last_pod_devices", "own_hooks"})
"""The fields of an observation that only record the backend's own plans and writes."""

_OWN_HOOK: Final = Hook(has_clsact=True, is_managed=True)


@dataclass(frozen=True, slots=True)
class LastPlan:
    """A plan with all of its inputs."""

    desired: DesiredState
    observed: TcObserved
    features: KernelFeatures
    plan: TcPlan

    def is_carried_out(self, desired: DesiredState, observed: TcObserved, features: KernelFeatures) -> bool:
        """Check that the kernel now has exactly the layout, and that nothing but the plan's edits has happened.

        A repair does not count, because its findings describe the damage.
        """
        operations = self.plan.operations
        keys = edits.keys(operations)
        is_routine = (
            desired.complete
            and all(isinstance(key, ClassKey | QueueKey | ElementKey | RedirectKey) for key in keys)
            and not any(operation.is_repair for operation in operations)
        )
        if not is_routine or desired is not self.desired or features != self.features:
            return False
        redirected = {key.ifindex for key in keys if isinstance(key, RedirectKey)}
        has_same_inputs = _inputs(observed, redirected) == _inputs(self.observed, redirected)
        return has_same_inputs and observed.specs == self.plan.layout.specs


def _inputs(observed: TcObserved, redirected: Collection[int]) -> dict[str, object]:
    """Return everything that a layout depends on, apart from the managed objects."""
    inputs = layout_inputs(observed, observed.devices, except_fields=_FOLLOWING_WRITES)
    # A redirect adds or removes its device's clsact qdisc, but must not hide a foreign filter on it.
    inputs["hooks"] = {
        ifindex: hook
        for ifindex, hook in observed.hooks.items()
        if ifindex not in redirected or hook != _OWN_HOOK
    }
    return inputs
