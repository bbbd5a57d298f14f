"""Plans applied to a model of the kernel: they converge, keep their minors and order, and spare foreign objects."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.desired import NOTHING, DesiredPod, DesiredState
from netqos.model.health import Severity
from netqos.model.ids import CgroupPath, IfName
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.plan import Plan, Verb
from netqos.model.rules import PortMatch, PortRange, Protocol, Rule
from netqos.testing import states
from netqos.testing.states import G, M
from netqos.testing.strategies import NAMES, desired_states
from netqos_tc.classifier.table import CRITICAL_OWNER, owner_of
from netqos_tc.classifier.unnamed import cgroup_key
from netqos_tc.htb import params
from netqos_tc.htb.classids import names_of
from netqos_tc.model import handles
from netqos_tc.model.class_names import ClassName
from netqos_tc.model.edits import Edit, device_of
from netqos_tc.model.keys import (
    ClassKey,
    ElementKey,
    ElementMap,
    FilterKey,
    Key,
    LinkKey,
    QueueKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)
from netqos_tc.model.specs import ClassSpec, ElementSpec, FilterSpec, LeafQueueSpec, Spec, TableSpec
from tests.unit.netqos_tc.plan.planning import BATCH, DB, UP, WEB, apply_state, kernel, leaf_of, plan
from tests.unit.netqos_tc.tckernel import PORT, ModelKernel


def no_ceiling(key: Key, spec: Spec) -> Spec:
    """Blank the values of a workload class that follow its limit; return other specs unchanged."""
    if isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and key.minor not in handles.FIXED:
        return replace(spec, rate=0, ceil=0, buffer=0, cbuffer=0, quantum=0)
    return spec


def with_new_uids(pods: tuple[DesiredPod, ...], recreated: set[str]) -> tuple[DesiredPod, ...]:
    """Give the pods named in `recreated` new UIDs."""
    return tuple(
        replace(pod, uid=states.pod_uid(f"{pod.name}/again")) if pod.name in recreated else pod
        for pod in pods
    )


def with_rotated_addresses(pods: tuple[DesiredPod, ...], turn: int) -> tuple[DesiredPod, ...]:
    """Rotate the addresses among the pods that are not on the host network."""
    own = [pod for pod in pods if not pod.host_network]
    given_to = {pod.uid: own[(number + turn) % len(own)].addresses for number, pod in enumerate(own)}
    return tuple(replace(pod, addresses=given_to.get(pod.uid, pod.addresses)) for pod in pods)


@settings(max_examples=40)
@given(st.lists(desired_states(UP), min_size=1, max_size=4))
def test_one_pass_converges_between_any_states(sequence: list[DesiredState]) -> None:
    model = kernel()
    for desired in (*sequence, NOTHING):
        apply_state(model, desired)
        assert not plan(desired, model.observe())
    assert model.specs == {}
    assert model.saved == {}


@settings(max_examples=40)
@given(desired_states(UP), st.randoms())
def test_the_order_of_pods_does_not_matter(desired: DesiredState, random: Random) -> None:
    pods = list(desired.pods)
    random.shuffle(pods)
    model, other = kernel(), kernel()
    apply_state(model, desired)
    apply_state(other, replace(desired, pods=tuple(pods)))
    assert model.specs == other.specs


@settings(max_examples=60)
@given(desired_states(UP), desired_states(UP), st.sets(st.sampled_from(NAMES)), st.integers(0, 2))
def test_an_incomplete_state_deletes_nothing(
    first: DesiredState, second: DesiredState, recreated: set[str], turn: int
) -> None:
    """Only an address that moved to another pod is remapped; `recreated` pods reuse their addresses."""
    model = kernel()
    apply_state(model, first)
    before = dict(model.specs)
    early = states.incomplete(
        replace(second, pods=with_rotated_addresses(with_new_uids(second.pods, recreated), turn))
    )
    made = apply_state(model, early)
    assert {operation.verb for operation in made.operations} <= {Verb.CREATE, Verb.CHANGE}
    for key, spec in before.items():
        after = model.specs[key]
        if isinstance(after, TableSpec) and isinstance(spec, TableSpec):
            assert (after.chains, after.maps) == (
                spec.chains,
                spec.maps,
            )  # the lookup of workload rules may be added
        elif not (
            isinstance(after, ElementSpec) and isinstance(spec, ElementSpec) and after.owner != spec.owner
        ):
            assert no_ceiling(key, after) == no_ceiling(key, spec)
    assert not plan(early, model.observe())


@settings(max_examples=40)
@given(desired_states(UP))
def test_deleted_objects_are_restored_with_the_same_minors(desired: DesiredState) -> None:
    model = kernel()
    apply_state(model, desired)
    before = dict(model.specs)
    last_minors = names_of(before)
    lost = TableKey | ElementKey | RulesKey | FilterKey
    model.specs = {key: spec for key, spec in before.items() if not isinstance(key, lost)}
    model.apply(plan(desired, model.observe(last_minors=last_minors)).operations)
    assert model.specs == before


@settings(max_examples=40)
@given(desired_states(UP))
def test_every_operation_has_a_description(desired: DesiredState) -> None:
    model = kernel()
    for state in (desired, NOTHING):
        for operation in apply_state(model, state).operations:
            assert operation.subject
            assert operation.detail
            assert "None" not in operation.detail


def incidents(desired: DesiredState, lost: Callable[[Key], bool]) -> dict[Key, str]:
    """Return the incident of each operation that repairs the objects selected by `lost`."""
    model = kernel()
    apply_state(model, desired)
    last_minors = {
        ClassName(spec.owner): spec.minor for spec in model.specs.values() if isinstance(spec, ElementSpec)
    }
    model.specs = {key: spec for key, spec in model.specs.items() if not lost(key)}
    made = plan(desired, model.observe(last_minors=last_minors)).operations
    return {
        operation.payload.key: operation.incident for operation in made if isinstance(operation.payload, Edit)
    }


def test_a_lost_root_is_one_incident() -> None:
    other = states.uplink("up1", index=3, tx_bps=200 * M)
    incident_by_key = incidents(states.node((WEB,), uplinks=(UP, other)), lambda key: device_of(key) == 3)
    assert RootKey(3) in incident_by_key
    assert {device_of(key) for key in incident_by_key} == {3}
    assert {type(key) for key in incident_by_key} == {RootKey, ClassKey, QueueKey, FilterKey}
    assert set(incident_by_key.values()) == {"root qdisc of up1"}


def test_a_lost_table_is_one_incident() -> None:
    incident_by_key = incidents(states.node((WEB,), uplinks=(UP,)), lambda key: device_of(key) is None)
    assert incident_by_key == dict.fromkeys(
        [
            TableKey(),
            *(ElementKey(which, "10.88.0.10") for which in (ElementMap.TX4, ElementMap.RX4)),
            *(ElementKey(which, "fd00:88::10") for which in (ElementMap.TX6, ElementMap.RX6)),
        ],
        "table inet netqos",
    )


def test_a_lost_class_and_its_descendants_are_one_incident() -> None:
    batch = states.pod("ns/batch", Level.L2, addresses=("10.88.0.12",))
    model = kernel()
    desired = states.node((WEB, batch), uplinks=(UP,))
    apply_state(model, desired)
    leaf = leaf_of(model, "ns/batch")
    lost = {
        ClassKey(2, 0x12),
        ClassKey(2, leaf),
        QueueKey(2, leaf),
        QueueKey(2, handles.HOST),
        FilterKey(2, 3),
    }
    assert incidents(desired, lost.__contains__) == {
        ClassKey(2, 0x12): "class 4e51:12 on up0",
        ClassKey(2, leaf): "class 4e51:12 on up0",
        QueueKey(2, leaf): "class 4e51:12 on up0",
        QueueKey(2, handles.HOST): "queue of class 4e51:10f on up0",
        FilterKey(2, 3): "filter 3 on up0",
    }


def test_the_move_of_a_workload_is_one_incident_of_its_new_leaf() -> None:
    model = kernel()
    apply_state(model, states.node((WEB,), uplinks=(UP,)))
    old = leaf_of(model, "prod/web")
    made = apply_state(model, states.node((replace(WEB, level=Level.L2),), uplinks=(UP,)))
    new = leaf_of(model, "prod/web")
    leaves = {2: f"class 4e51:{new:x} on up0", handles.IFB_INDEX: f"class 4e52:{new:x} on netqos-ifb"}
    moved: dict[Key, str] = {
        key: incident
        for ifindex, incident in leaves.items()
        for key in (ClassKey(ifindex, new), QueueKey(ifindex, new), ClassKey(ifindex, old))
    }
    for key in model.observe().elements:
        moved[key] = leaves[2 if key.map.direction is Direction.TX else handles.IFB_INDEX]
    incident_by_key = {
        operation.payload.key: operation.incident
        for operation in made.operations
        if isinstance(operation.payload, Edit) and operation.payload.key in moved
    }
    assert incident_by_key == moved


def test_deleting_a_class_depends_on_its_references() -> None:
    """Otherwise the kernel would keep rejecting the deletion while the other repair backs off."""
    model = kernel()
    rules = PerDirection(tx=(Rule(matches=(), dscp=8, maximum_bps=5 * M),), rx=())
    apply_state(model, states.node((replace(WEB, rules=rules),), uplinks=(UP,)))
    names = names_of(model.observe().specs)
    owner = owner_of(WEB.uid)
    leaf, rule_class = names[ClassName(owner)], names[ClassName(owner, Direction.TX, 0)]
    spec = model.observe().specs[ClassKey(2, rule_class)]
    assert isinstance(spec, ClassSpec)
    group = handles.minor_of(spec.parent)
    made = apply_state(model, states.node((), uplinks=(UP,)))
    needed_incidents = needed(made)
    chain = {f"chain r{leaf:x}tx"}
    elements = {"element 10.88.0.10 of map tx4", "element fd00:88::10 of map tx6"}
    assert needed_incidents[ClassKey(2, rule_class)] == chain
    assert needed_incidents[ClassKey(2, leaf)] == elements
    assert needed_incidents[ClassKey(2, group)] == chain | elements


def test_deleting_a_set_depends_on_all_chains_that_use_it() -> None:
    """The kernel rejects deleting a referenced set, so a deferred chain defers only its own sets."""
    model = kernel()
    desired = states.node((ruled(WEB, 80, 8), ruled(DB, 80, 8), ruled(BATCH, 81, 8)), uplinks=(UP,))
    apply_state(model, desired)
    chains = {name: {f"chain r{leaf_of(model, name):x}tx"} for name in ("prod/web", "prod/db", "batch/batch")}
    sets = {key: spec for key, spec in model.specs.items() if isinstance(key, SetKey)}
    assert len(sets) == 2
    made = apply_state(model, states.node((ruled(WEB, 81, 9), DB, ruled(BATCH, 81, 8)), uplinks=(UP,)))
    (gone,) = sets.keys() - model.specs.keys()
    assert needed(made)[gone] == chains["prod/web"] | chains["prod/db"]


def test_deleting_the_ifb_depends_on_its_redirects() -> None:
    """Packets redirected to a deleted device are dropped."""
    model = kernel()
    apply_state(model, states.node((WEB,), uplinks=(UP,)))
    made = apply_state(model, NOTHING)
    assert needed(made)[LinkKey(handles.IFB_INDEX)] == {f"redirect at the egress of device {PORT}"}


def ruled(pod: DesiredPod, first_port: int, dscp: int) -> DesiredPod:
    """Add a rule with enough ports to need a set."""
    ports = tuple(PortRange(low=first_port + 2 * number, high=first_port + 2 * number) for number in range(9))
    rule = Rule(matches=(PortMatch(ranges=ports, protocol=Protocol.TCP),), dscp=dscp)
    return replace(pod, rules=PerDirection(tx=(rule,), rx=()))


def needed(made: Plan) -> dict[Key, set[str]]:
    """Return the incidents that each operation depends on."""
    return {
        operation.payload.key: {operation.incident, *operation.awaits}
        for operation in made.operations
        if isinstance(operation.payload, Edit)
    }


@settings(max_examples=60)
@given(data=st.data(), first=desired_states(UP), second=desired_states(UP))
def test_deferring_any_incidents_leaves_a_valid_plan(
    data: st.DataObject, first: DesiredState, second: DesiredState
) -> None:
    """Delete any of two egress trees and the table, then defer arbitrary incidents of the repair."""
    model = kernel()
    other = replace(UP, name=IfName("up1"), index=3)
    first, second = (replace(state, uplinks=(*state.uplinks, other)) for state in (first, second))
    apply_state(model, first)
    lost = data.draw(st.sets(st.sampled_from([2, 3, None])))
    model.specs = {key: spec for key, spec in model.specs.items() if device_of(key) not in lost}
    made = plan(second, model.observe())
    incidents = sorted({operation.incident for operation in made.operations})
    held = data.draw(st.sets(st.sampled_from(incidents), max_size=3)) if incidents else set()
    model.apply(made.operations, held=held)


def foreign_class(parent: int) -> ClassSpec:
    return ClassSpec(parent=parent, rate=M, ceil=M, buffer=1, cbuffer=1, prio=0, quantum=1500)


def test_foreign_filters_are_deleted_first_then_classes_bottom_up() -> None:
    model = kernel()
    desired = states.node((WEB,), uplinks=(UP,))
    apply_state(model, desired)
    before = dict(model.specs)
    foreign_filter = FilterSpec(protocol=0x0800, matches=(), minor=0x9)
    model.specs |= {
        ClassKey(2, 0x99): foreign_class(handles.ROOT),
        ClassKey(2, 0x9): foreign_class(handles.class_id(0x99)),
        ClassKey(2, 0x98): foreign_class(handles.class_id(handles.L0)),
        FilterKey(2, 50): foreign_filter,
        FilterKey(2, 1, minor=handles.L0): foreign_filter,
        FilterKey(2, 1, chain=7): foreign_filter,
    }
    made = apply_state(model, desired)
    assert model.specs == before
    assert [operation.subject for operation in made.operations] == [
        "filter 50 on up0",
        "filter 1 of class 4e51:10 on up0",
        "filter 1 of chain 7 on up0",
        "class 4e51:9 on up0",
        "class 4e51:99 on up0",
        "class 4e51:98 on up0",
    ]
    incident_by_subject = {operation.subject: operation.incident for operation in made.operations}
    assert incident_by_subject.pop("class 4e51:99 on up0") == "class 4e51:9 on up0", (
        "a parent cannot be deleted before its child"
    )
    assert all(subject == incident for subject, incident in incident_by_subject.items())
    (finding,) = [
        candidate_finding
        for candidate_finding in made.findings
        if candidate_finding.code == "foreign-in-our-tree"
    ]
    assert (finding.severity, finding.subject) == (Severity.ERROR, "up2")
    assert " and 1 more:" in finding.message
    assert "foreign-in-our-tree" not in {
        later_finding.code for later_finding in plan(desired, model.observe()).findings
    }


@pytest.mark.parametrize("changes", [{"kind": "bpf"}, {"more": 1}, {"minor": 0}])
def test_a_foreign_filter_at_a_managed_preference_is_replaced(changes: dict[str, Any]) -> None:
    model = kernel()
    desired = states.node((WEB,), uplinks=(UP,))
    apply_state(model, desired)
    before = dict(model.specs)
    managed = before[FilterKey(2, 4)]
    assert isinstance(managed, FilterSpec)
    model.specs[FilterKey(2, 4)] = replace(managed, **changes)
    made = apply_state(model, desired)
    assert [(operation.verb, operation.subject) for operation in made.operations] == [
        (Verb.CHANGE, "filter 4 on up0")
    ]
    assert all(operation.detail for operation in made.operations)
    assert model.specs == before


def test_a_pod_that_changes_its_level_gets_a_new_leaf_before_the_old_one_goes() -> None:
    model = kernel()
    apply_state(model, states.node((WEB,), uplinks=(UP,)))
    old = leaf_of(model, "prod/web")
    made = apply_state(model, states.node((replace(WEB, level=Level.L2),), uplinks=(UP,)))
    new = leaf_of(model, "prod/web")
    assert new != old
    order = [
        (operation.verb, operation.payload.key)
        for operation in made.operations
        if isinstance(operation.payload, Edit)
    ]
    created = order.index((Verb.CREATE, ClassKey(2, new)))
    moved = [order.index((Verb.CHANGE, key)) for _verb, key in order if isinstance(key, ElementKey)]
    deleted = order.index((Verb.DELETE, ClassKey(2, old)))
    assert len(moved) == 4
    assert created < min(moved) <= max(moved) < deleted


def test_a_reused_address_is_remapped_in_an_incomplete_state() -> None:
    """The previous owner keeps its objects, even with a new address, and no class is duplicated."""
    old = states.pod("ns/old", addresses=("10.88.0.50", "fd00:88::50"), tx_bps=12 * M, rx_bps=11 * M)
    young = states.pod("ns/young", addresses=("10.88.0.50", "fd00:88::50"), tx_bps=95 * M, rx_bps=94 * M)
    moved = replace(old, addresses=("10.88.0.51",))
    for pods in ((young,), (moved, young)):
        model = kernel()
        apply_state(model, states.node((WEB, old), uplinks=(UP,)))
        kept = {key: spec for key, spec in model.specs.items() if not isinstance(key, ElementKey)}
        minor, early = leaf_of(model, "ns/old"), states.incomplete(states.node((WEB, *pods), uplinks=(UP,)))
        apply_state(model, early)
        assert not plan(early, model.observe())
        assert kept.items() <= model.specs.items()
        given_to = {key.value: element_spec.owner for key, element_spec in model.observe().elements.items()}
        assert {given_to[address] for address in young.addresses} == {young.uid}
        leaf = model.specs[ClassKey(2, leaf_of(model, "ns/young"))]
        assert isinstance(leaf, ClassSpec)
        assert leaf.ceil * 8 == 95 * M
        assert moved not in pods or leaf_of(model, "ns/old") == minor


def test_a_new_limit_changes_the_leaf_in_place() -> None:
    model = kernel()
    apply_state(model, states.node((WEB,), uplinks=(UP,)))
    made = apply_state(
        model, states.node((replace(WEB, limits_bps=replace(WEB.limits_bps, tx=20 * M)),), uplinks=(UP,))
    )
    leaf = ClassKey(2, leaf_of(model, "prod/web"))
    edits = [operation.payload for operation in made.operations if isinstance(operation.payload, Edit)]
    assert {edit.key for edit in edits} == {leaf, QueueKey(2, leaf.minor)}
    assert [operation.verb for operation in made.operations] == [Verb.CHANGE, Verb.CHANGE]
    spec = model.specs[leaf]
    assert isinstance(spec, ClassSpec)
    assert spec.ceil == 2_500_000


def test_minors_are_stable_even_when_hashes_collide() -> None:
    model = kernel()
    addresses = [f"10.1.{number // 250}.{number % 250}" for number in range(600)]
    many = tuple(states.pod(f"ns/{address}", addresses=(address,)) for address in addresses)
    apply_state(model, states.node(many, uplinks=(UP,)))
    used = [spec.minor for spec in model.specs.values() if isinstance(spec, ElementSpec)]
    assert len(set(used)) == 600
    assert not plan(states.node(many[::-1], uplinks=(UP,)), model.observe())
    fewer = states.node(many[50:], uplinks=(UP,))
    apply_state(model, fewer)
    apply_state(model, states.node(many, uplinks=(UP,)))
    assert not plan(states.node(many, uplinks=(UP,)), model.observe())


def test_two_uplinks_have_the_same_leaves() -> None:
    model = kernel()
    other = states.uplink("up1", index=3, tx_bps=200 * M)
    desired = states.node((WEB,), uplinks=(UP, other))
    apply_state(model, desired)
    assert not plan(desired, model.observe())
    minor = leaf_of(model, "prod/web")
    total = model.specs[ClassKey(3, handles.TOTAL)]
    assert ClassKey(3, minor) in model.specs
    assert isinstance(total, ClassSpec)
    assert total.rate == 25_000_000
    apply_state(model, replace(desired, uplinks=(UP,)))
    assert not [key for key in model.specs if device_of(key) == 3]


def test_duplicate_and_invalid_addresses_are_reported_and_skipped() -> None:
    twice = states.pod("ns/twice", Level.L2, addresses=("10.88.0.10",))
    odd = states.pod(
        "ns/odd", Level.L2, addresses=("", "not-an-address", "fe80::1%eth0", "0.0.0.0", "10.88.0.9")
    )
    mapped = states.pod("ns/mapped", addresses=("::ffff:10.88.0.8",))
    model = kernel()
    made = apply_state(model, states.node((WEB, twice, odd, mapped), uplinks=(UP,)))
    owners = {key.value: element_spec.owner for key, element_spec in model.observe().elements.items()}
    assert owners["10.88.0.10"] == WEB.uid
    assert owners["10.88.0.9"] == odd.uid
    assert owners["10.88.0.8"] == mapped.uid
    codes = sorted(
        (finding.code, finding.subject) for finding in made.findings if finding.subject.startswith("pod")
    )
    assert codes == [*[("bad-address", "pod ns/odd")] * 4, ("claimed-twice", "pod ns/twice")]


def test_host_network_pods_are_classified_by_cgroup_only() -> None:
    hosted = replace(
        states.pod("ns/agent", Level.L2, addresses=("198.18.0.2",), host_network=True, cgroup="/a/b/c"),
        cgroup_id=77,
    )
    waiting = states.pod("ns/waiting", Level.L2, host_network=True)
    deep = replace(states.pod("ns/deep", host_network=True, cgroup="/1/2/3/4/5/6/7"), cgroup_id=78)
    desired = replace(
        states.node((hosted, waiting, deep), uplinks=(UP,)),
        critical_cgroups=((CgroupPath("/system.slice/sshd.service"), 5),),
    )
    model = kernel()
    made = apply_state(model, desired)
    assert model.observe().elements == {
        ElementKey(ElementMap.CG3, cgroup_key(77)): ElementSpec(
            minor=leaf_of(model, "ns/agent"), owner=hosted.uid
        ),
        ElementKey(ElementMap.CG2, cgroup_key(5)): ElementSpec(minor=handles.CRITICAL, owner=CRITICAL_OWNER),
    }
    codes = {
        (finding.code, finding.subject) for finding in made.findings if finding.subject.startswith("pod")
    }
    assert codes == {
        ("pending", "pod ns/waiting"),
        ("not-enforced-cgroup", "pod ns/deep"),
    }


def test_a_level_rule_on_a_limited_pod_has_no_backend_finding() -> None:
    """The engine, not the backend, reports a level change on a pod with a limit."""
    another = (Rule(matches=(), level=Level.L2, dscp=10),)
    pod = replace(WEB, rules=PerDirection(tx=another, rx=another), limits_bps=replace(WEB.limits_bps, rx=M))
    assert plan(states.node((pod,), uplinks=(UP,)), kernel().observe()).findings == ()


@pytest.mark.parametrize(
    ("ceil", "is_kept"),
    [(62_500_000, True), (100_000_000, True), (125_000_000, True), (62_499_999, False), (125_000_001, False)],
)
def test_l0s_adjusted_ceiling_is_kept_within_its_range(ceil: int, is_kept: bool) -> None:
    model = kernel()
    desired = states.node((WEB,), uplinks=(UP,))
    apply_state(model, desired)
    key = ClassKey(2, handles.L0)
    spec = model.specs[key]
    assert isinstance(spec, ClassSpec)
    assert (spec.rate, spec.ceil) == (62_500_000, 125_000_000)
    shape = params.inner_at(spec.rate, ceil, mtu=1500)
    model.specs[key] = replace(spec, ceil=ceil, cbuffer=shape.cbuffer)
    made = plan(desired, model.observe())
    assert (
        bool([operation for operation in made.operations if operation.subject == "class 4e51:10 on up0"])
        is not is_kept
    )


def test_turning_qos_off_resets_priorities_and_ceilings() -> None:
    model = kernel()
    desired = states.node(
        (WEB, states.pod("ns/slow", Level.L2, addresses=("10.88.0.12",), tx_bps=M)), uplinks=(UP,)
    )
    apply_state(model, desired)
    key = ClassKey(2, handles.L0)
    spec = model.specs[key]
    assert isinstance(spec, ClassSpec)
    model.specs[key] = replace(spec, ceil=70_000_000)
    apply_state(model, states.switched_off(desired))
    levels = [model.specs[ClassKey(2, minor)] for minor in handles.LEVELS.values()]
    assert {
        (level_class.rate, level_class.ceil) for level_class in levels if isinstance(level_class, ClassSpec)
    } == {(1000, 125_000_000)}
    leaves = {model.specs[ClassKey(2, leaf_of(model, name))] for name in ("prod/web", "ns/slow")}
    assert {leaf.prio for leaf in leaves if isinstance(leaf, ClassSpec)} == {1}
    assert {leaf.ceil for leaf in leaves if isinstance(leaf, ClassSpec)} == {125_000_000, 125_000}


def test_with_an_unknown_total_only_limits_apply() -> None:
    slow = states.pod("ns/slow", Level.L2, addresses=("10.88.0.12",), tx_bps=M)
    unknown = states.node(
        (WEB, slow),
        uplinks=(states.uplink(index=2, tx_bps=None),),
        tx=states.direction(None),
        rx=states.direction(None),
    )
    model = kernel()
    apply_state(model, unknown)
    spec = model.specs[ClassKey(2, leaf_of(model, "prod/web"))]
    assert isinstance(spec, ClassSpec)
    assert spec.ceil == 125 * G
    apply_state(model, states.without(unknown, "ns/slow"))
    assert model.specs == {}


def test_without_a_known_uplink_nothing_is_deleted_unless_qos_is_off() -> None:
    model = kernel()
    desired = states.node((WEB,), uplinks=(UP,))
    apply_state(model, desired)
    assert not plan(replace(desired, uplinks=()), model.observe())
    apply_state(model, replace(states.switched_off(desired), uplinks=()))
    assert model.specs == {}


@pytest.mark.parametrize("complete", [True, False])
def test_missing_configured_uplinks_remove_the_trees_on_other_devices(*, complete: bool) -> None:
    """Ingress shaping is removed too, and everything returns with the device."""
    model = kernel()
    desired = states.node((WEB,), uplinks=(UP,))
    apply_state(model, desired)
    shaped = dict(model.specs)
    elsewhere = replace(desired, uplinks=(), missing_uplinks=(IfName("up9"),), complete=complete)
    apply_state(model, elsewhere)
    assert model.specs == ({} if complete else shaped)
    apply_state(model, desired)
    assert model.specs == shaped


def test_an_uplink_without_a_total_is_not_shaped_beside_one_that_is() -> None:
    model = kernel()
    other = states.uplink("up1", index=3, tx_bps=None)
    apply_state(model, states.node((WEB,), uplinks=(UP, other)))
    assert {device_of(key) for key in model.specs} == {2, handles.IFB_INDEX, PORT, None}


def test_a_limit_for_ingress_alone_keeps_the_pod_in_its_level() -> None:
    model = kernel()
    pod = states.pod("ns/batch", Level.L2, addresses=("10.88.0.12",), rx_bps=10 * M)
    apply_state(model, states.node((pod,), uplinks=(UP,)))
    spec = model.specs[ClassKey(2, leaf_of(model, "ns/batch"))]
    assert isinstance(spec, ClassSpec)
    assert spec.parent == handles.class_id(handles.LEVELS[Level.L2])
    assert spec.ceil == 125_000_000


def test_the_fixed_leaves() -> None:
    """Check parent, rate, ceil, prio, quantum and queue length at 10 Gbit/s with 50/30/20 percent."""
    total_bps = 10 * G
    up = states.uplink(index=2, tx_bps=total_bps)
    model = kernel()
    apply_state(model, states.node((WEB,), uplinks=(up,), tx=states.direction(total_bps)))
    leaf_parameters = {}
    for key, spec in model.specs.items():
        queue = model.specs.get(QueueKey(2, key.minor)) if isinstance(key, ClassKey) else None
        if isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and isinstance(queue, LeafQueueSpec):
            parent = handles.minor_of(spec.parent)
            leaf_parameters[key.minor] = (
                parent,
                spec.rate * 8,
                spec.ceil * 8,
                spec.prio,
                spec.quantum,
                queue.limit,
            )
    assert leaf_parameters == {
        0xC: (0x1, 1 * M, 625 * M, 0, 15_000, 16_384),
        0x10C: (0x10, 50 * M, 10 * G, 0, 278_704, 12_500_719),
        0x10E: (0x10, 50 * M, 10 * G, 0, 278_704, 12_500_719),
        0x10D: (0x10, 50 * M, 10 * G, 0, 278_704, 12_500_719),
        0x10F: (0x10, 50 * M, 10 * G, 0, 278_704, 12_500_719),
        0x11F: (0x11, 366_208, 10 * G, 1, 69_676, 7_500_000),
        leaf_of(model, "prod/web"): (0x10, 4_882_808, 10 * G, 0, 69_676, 12_500_719),
    }


@pytest.mark.parametrize(
    ("root", "is_taken"),
    [
        (Root(kind="noqueue", handle=0), True),
        (Root(kind="pfifo_fast", handle=0), True),
        (Root(kind="fq_codel", handle=0x80010000), True),
        (Root(kind="fq", handle=0x80010000), True),
        (Root(kind="fq", handle=0x80010000, has_egress_hook=True), False),
        (Root(kind="mq", handle=0), True),
        (Root(kind="htb", handle=0x10000), False),
        (Root(kind="tbf", handle=0x10000), False),
        (Root(kind="cake", handle=0x10000), False),
        (Root(kind="mqprio", handle=0x10000), False),
        (Root(kind="pfifo", handle=0x10000), False),
    ],
)
def test_which_roots_are_taken_over(root: Root, is_taken: bool) -> None:
    model = ModelKernel({2: root})
    made = apply_state(model, states.node((WEB,), uplinks=(UP,)))
    assert (RootKey(2) in model.specs) is is_taken
    assert ("foreign-root-qdisc" in {finding.code for finding in made.findings}) is not is_taken
    assert any(device_of(key) == 2 for key in model.specs) is is_taken


@pytest.mark.parametrize(
    ("total_bps", "is_fast", "is_reported"),
    [(25 * G, False, True), (9 * G, True, True), (24 * G, False, False)],
)
def test_a_fast_link_gets_the_one_lock_finding(total_bps: int, is_fast: bool, is_reported: bool) -> None:
    uplink = replace(states.uplink(index=2, tx_bps=total_bps), is_fast=is_fast)
    made = plan(states.node((WEB,), uplinks=(uplink,), tx=states.direction(total_bps)), kernel().observe())
    assert ("one-lock" in {finding.code for finding in made.findings}) is is_reported


def test_a_fast_link_gets_the_one_lock_finding_if_only_its_ingress_is_shaped() -> None:
    uplink = replace(states.uplink(index=2), is_fast=True)
    unlimited = states.pod("prod/web", addresses=WEB.addresses)
    made = plan(states.node((unlimited,), uplinks=(uplink,), tx=states.direction(None)), kernel().observe())
    assert "one-lock" in {finding.code for finding in made.findings}
