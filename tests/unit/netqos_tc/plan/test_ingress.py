"""Ingress plans applied to a model of the kernel: the IFB's tree, the redirects and the findings."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.linux.network.topology import Device, Routes
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.desired import NOTHING, DesiredState
from netqos.model.health import Severity
from netqos.model.levels import Direction, Level
from netqos.model.plan import Plan, Verb
from netqos.testing import states
from netqos.testing.states import G, M
from netqos_tc.model import describe, handles
from netqos_tc.model.edits import Edit, device_of
from netqos_tc.model.keys import (
    ClassKey,
    ElementKey,
    ElementMap,
    LinkKey,
    QueueKey,
    RedirectKey,
    RootKey,
    TableKey,
)
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ClassSpec, ElementSpec, LeafQueueSpec, LinkSpec, RedirectSpec, RootSpec
from netqos_tc.model.topology import Hook
from netqos_tc.plan import diff
from netqos_tc.plan.desired import KernelFeatures, build_layout
from tests.unit.linux.network.route_entries import route
from tests.unit.netqos_tc.tckernel import BRIDGE, PORT, ModelKernel

IFB = handles.IFB_INDEX
UP = states.uplink(index=2, tx_bps=10 * G, rx_bps=4 * G)
WEB = states.pod("prod/web", Level.L0, addresses=("10.88.0.10", "fd00:88::10"), tx_bps=70 * M)
BULK = states.pod("ns/bulk", Level.L2, addresses=("10.88.0.12",), rx_bps=30 * M)


def node(*pods: object) -> DesiredState:
    chosen = pods or (WEB, BULK)
    return states.node(
        chosen,  # type: ignore[arg-type]  # pods
        uplinks=(UP,),
        tx=states.direction(10 * G),
        rx=states.direction(4 * G, ceilings_bps=(4 * G, 4 * G, 3 * G)),
    )


def plan(desired: DesiredState, observed: TcObserved, features: KernelFeatures | None = None) -> Plan:
    layout = build_layout(desired, observed, Options(), features or KernelFeatures())
    names = layout.names({2: "up0"})
    operations = diff.operations(layout.specs, observed, names, complete=layout.is_complete)
    return Plan(backend="tc", operations=operations, findings=layout.findings)


def kernel() -> ModelKernel:
    return ModelKernel({2: Root(kind="noqueue", handle=0)})


def apply_state(model: ModelKernel, desired: DesiredState) -> Plan:
    made = plan(desired, replace(model.observe(), expected=dict(model.specs)))
    model.apply(made.operations)
    return made


def minor_of(model: ModelKernel, address: str, which: ElementMap = ElementMap.RX4) -> int:
    spec = model.specs[ElementKey(which, address)]
    assert isinstance(spec, ElementSpec)
    return spec.minor


def ingress_findings(made: Plan) -> dict[str, tuple[Severity, str]]:
    return {
        finding.subject: (finding.severity, finding.message)
        for finding in made.findings
        if finding.code == "not-enforced-ingress"
    }


def test_the_ingress_tree() -> None:
    """Check parent, rate, ceil, prio, quantum and queue length; egress settings must not affect them."""
    model = kernel()
    apply_state(model, node())
    web, bulk = minor_of(model, "10.88.0.10"), minor_of(model, "10.88.0.12")
    class_parameters = {}
    for key, spec in model.specs.items():
        if isinstance(key, ClassKey) and key.ifindex == IFB and isinstance(spec, ClassSpec):
            queue = model.specs.get(QueueKey(IFB, key.minor))
            limit = queue.limit if isinstance(queue, LeafQueueSpec) else None
            class_parameters[key.minor] = (
                spec.parent,
                spec.rate * 8,
                spec.ceil * 8,
                spec.prio,
                spec.quantum,
                limit,
            )
    assert class_parameters == {
        0x1: (0x4E520000, 4 * G, 4 * G, None, None, None),
        0x10: (0x4E520001, 2 * G, 4 * G, None, None, None),
        0x11: (0x4E520001, 1200 * M, 4 * G, None, None, None),
        0x12: (0x4E520001, 800 * M, 3 * G, None, None, None),
        0xE: (0x4E520000, 1000 * G, 1000 * G, 0, 60_000, 4_194_304),
        0x11F: (0x4E520011, 146_480, 4 * G, 1, 69_676, 3_000_369),
        web: (0x4E520010, 1_953_120, 4 * G, 0, 69_676, 5_000_363),
        bulk: (0x4E520012, 97_656, 30 * M, 2, 69_676, 140_423),
    }
    assert model.specs[RootKey(IFB)] == RootSpec(default_minor=handles.LOCAL)
    assert model.specs[LinkKey(IFB)] == LinkSpec()
    assert model.specs[RedirectKey(PORT)] == RedirectSpec(target=IFB, owns_hook=True)


def test_a_workload_has_one_minor_in_both_directions() -> None:
    model = kernel()
    apply_state(model, node())
    for address, versions in (("10.88.0.10", 4), ("fd00:88::10", 6)):
        maps = (ElementMap.TX4, ElementMap.RX4) if versions == 4 else (ElementMap.TX6, ElementMap.RX6)
        assert {minor_of(model, address, element_map) for element_map in maps} == {
            minor_of(model, "10.88.0.10")
        }
    assert {ClassKey(ifindex, minor_of(model, "10.88.0.10")) for ifindex in (2, IFB)} <= model.specs.keys()


def test_redirects_are_created_last_and_deleted_first() -> None:
    model = kernel()
    there = apply_state(model, node()).operations
    back = apply_state(model, NOTHING).operations
    keys = [
        [operation.payload.key for operation in part if isinstance(operation.payload, Edit)]
        for part in (there, back)
    ]
    assert keys[0].index(LinkKey(IFB)) < keys[0].index(RootKey(IFB)) < keys[0].index(ClassKey(IFB, 0xE))
    assert keys[0][-1] == RedirectKey(PORT)
    assert keys[1][0] == RedirectKey(PORT)
    assert keys[1].index(LinkKey(IFB)) > keys[1].index(RedirectKey(PORT))
    assert not [key for key in keys[1] if isinstance(key, ClassKey | RootKey) and key.ifindex == IFB]
    assert {operation.verb for operation in back} == {Verb.DELETE}
    assert model.specs == {}


def test_only_a_direction_with_levels_or_limits_is_shaped() -> None:
    model = kernel()
    egress = replace(node(WEB), directions=replace(node().directions, rx=states.direction(None)))
    apply_state(model, egress)
    assert {device_of(key) for key in model.specs} == {2, None}
    assert {element_key.map.direction for element_key in model.observe().elements} == {Direction.TX}
    ingress = states.switched_off(node(BULK))
    apply_state(model, ingress)
    assert {device_of(key) for key in model.specs} == {IFB, PORT, None}
    apply_state(model, states.switched_off(node(states.pod("ns/bulk", Level.L2, addresses=("10.88.0.12",)))))
    assert model.specs == {}


def test_egress_is_shaped_without_ingress_support() -> None:
    model = kernel()
    model.apply(plan(node(), model.observe(), KernelFeatures(ingress=False)).operations)
    assert {device_of(key) for key in model.specs} == {2, None}


def test_a_deleted_ifb_and_its_redirects_are_one_incident() -> None:
    model = kernel()
    desired = node()
    apply_state(model, desired)
    before = dict(model.specs)
    model.specs = {key: spec for key, spec in before.items() if device_of(key) != IFB}
    model.specs[RedirectKey(PORT)] = RedirectSpec(target=0, owns_hook=True)
    made = apply_state(model, desired)
    assert model.specs == before
    assert {operation.incident for operation in made.operations} == {"device netqos-ifb"}
    (redirect,) = [operation for operation in made.operations if operation.subject.startswith("redirect")]
    assert redirect.detail == "target deleted device (managed clsact) -> netqos-ifb (managed clsact)"
    assert redirect.is_vital


def test_each_operation_names_the_subjects_it_affects() -> None:
    model = kernel()
    desired = node()
    observed = model.observe()
    layout = build_layout(desired, observed, Options(), KernelFeatures())
    names = layout.names({2: "up0"})
    made = diff.operations(layout.specs, observed, names, complete=True)
    concerns = {
        operation.payload.key: operation.concerns for operation in made if isinstance(operation.payload, Edit)
    }
    model.apply(made)
    web, web_rx = minor_of(model, "10.88.0.10", ElementMap.TX4), minor_of(model, "10.88.0.10")
    assert {
        key: concerns[key] for key in (LinkKey(IFB), RootKey(IFB), ClassKey(IFB, handles.LOCAL))
    } == dict.fromkeys((LinkKey(IFB), RootKey(IFB), ClassKey(IFB, handles.LOCAL)), ("rx",))
    assert concerns[RootKey(2)] == concerns[ClassKey(2, handles.L0)] == ("up0",)
    assert concerns[ClassKey(2, web)] == concerns[QueueKey(IFB, web_rx)] == ("pod prod/web",)
    assert concerns[ElementKey(ElementMap.RX4, "10.88.0.12")] == ("pod ns/bulk",)
    assert concerns[RedirectKey(PORT)] == ("pod prod/web", "pod ns/bulk")
    assert concerns[TableKey()] == ()
    denied = {
        operation.payload.key: operation.denies for operation in made if isinstance(operation.payload, Edit)
    }
    assert denied[ClassKey(2, web)] == denied[QueueKey(2, web)] == "egress"
    assert denied[ElementKey(ElementMap.TX4, "10.88.0.12")] == "egress"
    assert denied[QueueKey(IFB, web_rx)] == denied[RedirectKey(PORT)] == "ingress"
    assert denied[TableKey()] == denied[RootKey(2)] == denied[ClassKey(IFB, handles.LOCAL)] == ""
    gone = diff.operations({}, model.observe(), describe.Names(), complete=True)
    assert {operation.concerns for operation in gone if operation.subject.startswith("redirect")} == {
        (f"redirect at the egress of device {PORT}",)
    }


@pytest.mark.parametrize(
    ("device", "reason"),
    [
        (None, "10.88.0.10 has no route in the main table"),
        (2, "10.88.0.10 is routed through the uplink up0"),
        (1, "10.88.0.10 is routed through lo"),
        (9, "10.88.0.10 is routed through the tunnel flannel.1"),
    ],
)
def test_a_workload_without_a_local_interface_is_reported(device: int | None, reason: str) -> None:
    observed = TcObserved(
        roots={2: Root(kind="noqueue", handle=0)},
        routes=Routes.of([route("10.88.0.0/16", device)] if device is not None else []),
        devices={
            1: Device(name="lo", is_loopback=True),
            2: Device(name="up0"),
            9: Device(name="flannel.1", kind="vxlan"),
        },
    )
    made = plan(node(replace(WEB, addresses=("10.88.0.10",))), observed)
    assert not [operation for operation in made.operations if operation.subject.startswith("redirect")]
    if device == 2:
        assert "not-enforced-bypass" in {finding.code for finding in made.findings}
    else:
        assert ingress_findings(made) == {
            "pod prod/web": (Severity.WARNING, f"not enforced: its ingress; {reason}")
        }


@pytest.mark.parametrize(
    ("hook", "owns", "code"),
    [
        (Hook(), True, None),
        (Hook(has_clsact=True), False, None),
        (Hook(has_clsact=True, preferences=(1, 49152)), False, "shared-hook"),
        (Hook(has_clsact=True, preferences=(1, 65106)), None, "not-enforced-ingress"),
        (Hook(has_clsact=True, preferences=(65107,)), None, "not-enforced-ingress"),
        (Hook(has_ingress=True), None, "not-enforced-ingress"),
    ],
)
def test_foreign_filters_at_a_hook_keep_working(hook: Hook, owns: bool | None, code: str | None) -> None:
    observed = replace(kernel().observe(), hooks={PORT: hook})
    made = plan(node(), observed)
    edits = [operation.payload for operation in made.operations if isinstance(operation.payload, Edit)]
    expected = None if owns is None else RedirectSpec(target=IFB, owns_hook=owns)
    assert next((edit.after for edit in edits if edit.key == RedirectKey(PORT)), None) == expected
    codes = {
        finding.subject: finding.code for finding in made.findings if finding.code != "source-not-verified"
    }
    pods = dict.fromkeys(("pod prod/web", "pod ns/bulk"), "not-enforced-ingress")
    if owns is None:
        assert codes == {"veth1": code, **pods}
    else:
        assert codes == ({} if code is None else {"veth1": code})


def test_the_clsact_stays_managed_when_only_the_redirect_is_deleted() -> None:
    observed = replace(kernel().observe(), hooks={PORT: Hook(has_clsact=True)}, own_hooks=frozenset({PORT}))
    edits = [
        operation.payload
        for operation in plan(node(), observed).operations
        if isinstance(operation.payload, Edit)
    ]
    assert RedirectSpec(target=IFB, owns_hook=True) in [edit.after for edit in edits]


def test_a_foreign_device_with_the_ifbs_name_is_left_alone() -> None:
    observed = replace(kernel().observe(), foreign_ifb="there is a device netqos-ifb (index 9)")
    made = plan(node(), observed)
    assert {
        device_of(operation.payload.key)
        for operation in made.operations
        if isinstance(operation.payload, Edit)
    } == {
        2,
        None,
    }
    ((severity, message),) = ingress_findings(made).values()
    assert severity is Severity.ERROR
    assert "netqos-ifb (index 9)" in message


def test_redirects_follow_the_ports_of_a_bridge() -> None:
    model = kernel()
    apply_state(model, node())
    model.devices |= {60: Device(name="veth2", kind="veth", master=BRIDGE)}
    made = apply_state(model, node())
    assert [operation.subject for operation in made.operations] == ["redirect at the egress of device 60"]
    del model.devices[60]
    model.devices[PORT] = replace(model.devices[PORT], master=0)
    made = apply_state(model, node())
    assert {step.verb for step in made.operations if step.subject.startswith("redirect")} == {Verb.DELETE}
    assert not any(step.is_repair for step in made.operations)
    assert not [key for key in model.specs if isinstance(key, RedirectKey)]


@pytest.mark.parametrize(
    ("ports", "denied", "unsure"),
    [
        ({"10.88.0.10": PORT, "10.88.0.12": 60}, {"pod ns/bulk"}, set()),
        ({"fd00:88::10": 60, "10.88.0.12": PORT}, {"pod prod/web"}, set()),
        ({"10.88.0.12": 60}, {"pod ns/bulk"}, {"pod prod/web"}),
        ({"10.88.0.12": 52}, set(), {"pod prod/web", "pod ns/bulk"}),  # the outbound port
    ],
)
def test_a_blocked_bridge_port_affects_only_its_pod(
    ports: dict[str, int], denied: set[str], unsure: set[str]
) -> None:
    model = kernel()
    model.devices |= {60: Device(name="veth2", kind="veth", master=BRIDGE)}
    observed = replace(model.observe(), hooks={60: Hook(has_ingress=True)}, ports=ports)
    made = plan(node(), observed)
    assert ingress_findings(made).keys() - {"veth2"} == denied
    assert {finding.subject for finding in made.findings if finding.code == "port-not-known"} == unsure
    assert all("1 of 2 ports" in finding.message for finding in made.findings if finding.subject in unsure)
    created = {
        operation.payload.key
        for operation in made.operations
        if isinstance(operation.payload, Edit) and operation.payload.after
    }
    assert {key for key in created if isinstance(key, RedirectKey)} == {RedirectKey(PORT)}
