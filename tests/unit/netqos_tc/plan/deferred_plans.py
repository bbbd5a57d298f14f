"""Apply plans of which a part may be deferred."""

from __future__ import annotations

from netqos.model.desired import DesiredState
from netqos.model.plan import Operation
from netqos_tc.model.options import Options
from netqos_tc.plan.desired import KernelFeatures, make_plan
from tests.unit.netqos_tc.tckernel import ModelKernel


def apply(model: ModelKernel, desired: DesiredState) -> tuple[tuple[Operation, ...], tuple[Operation, ...]]:
    """Apply one plan; return its operations and the deferred ones."""
    plan = make_plan(desired, model.observe(), Options(), KernelFeatures())
    model.apply(plan.operations)
    return plan.operations, plan.deferred
