"""Plan for sample pods, and apply the plan to a model of the kernel."""

from __future__ import annotations

from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.desired import DesiredState
from netqos.model.levels import Level
from netqos.model.plan import Plan
from netqos.testing import states
from netqos_tc.classifier.table import owner_of
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ElementSpec
from netqos_tc.plan import diff
from netqos_tc.plan.desired import KernelFeatures, build_layout
from tests.unit.netqos_tc.tckernel import ModelKernel

UP = states.uplink(index=2)
WEB = states.pod("prod/web", Level.L0, addresses=("10.88.0.10", "fd00:88::10"))
DB = states.pod("prod/db", Level.L1, addresses=("10.88.0.11",))
BATCH = states.pod("batch/batch", Level.L2, addresses=("10.88.0.12",))


def kernel() -> ModelKernel:
    return ModelKernel({2: Root(kind="noqueue", handle=0), 3: Root(kind="mq", handle=0)})


def plan(desired: DesiredState, observed: TcObserved) -> Plan:
    layout = build_layout(desired, observed, Options(), KernelFeatures())
    names = layout.names({2: "up0", 3: "up1"})
    operations = diff.operations(layout.specs, observed, names, complete=layout.is_complete)
    return Plan(backend="tc", operations=operations, findings=layout.findings)


def apply_state(model: ModelKernel, desired: DesiredState) -> Plan:
    made = plan(desired, model.observe())
    model.apply(made.operations)
    return made


def leaf_of(model: ModelKernel, pod: str) -> int:
    owner = owner_of(states.pod_uid(pod))
    (minor,) = {
        spec.minor for spec in model.specs.values() if isinstance(spec, ElementSpec) and spec.owner == owner
    }
    return minor
