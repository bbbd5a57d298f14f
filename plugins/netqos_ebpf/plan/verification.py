"""Recognise that a plan for map entries and hooks has been carried out, without building its layout again.

Every write is followed by an observation and another plan, which is normally empty. At hundreds of pods, that plan
would cost as much as the first.
"""

from __future__ import annotations

from dataclasses import dataclass

from netqos.backend.layout_inputs import layout_inputs
from netqos.model.desired import DesiredState
from netqos.model.plan import Operation
from netqos_ebpf.plan.diff import edited_keys
from netqos_ebpf.plan.objects import DeadLinksKey, EntryKey, HookKey, Layout, Observed
from netqos_ebpf.plan.slots import CAPACITY


@dataclass(frozen=True, slots=True)
class LastPlan:
    """A plan's inputs, layout and operations."""

    desired: DesiredState
    observed: Observed
    layout: Layout
    operations: tuple[Operation, ...]

    def is_carried_out(self, desired: DesiredState, observed: Observed) -> bool:
        """Check that the kernel now has exactly the layout, and that nothing but the plan's edits has happened."""
        if desired is not self.desired or not desired.complete:
            return False
        if not all(
            isinstance(key, EntryKey | HookKey | DeadLinksKey) for key in edited_keys(self.operations)
        ):
            return False
        # A plan does not reuse the slots and shared queues that it frees, so the next plan may have more to give out.
        if len(self.observed.slots) + len(observed.slots) >= CAPACITY:
            return False
        return _inputs(observed) == _inputs(self.observed) and observed.specs == self.layout.specs


def _inputs(observed: Observed) -> dict[str, object]:
    return layout_inputs(observed, observed.network.devices, except_fields={"expected"})
