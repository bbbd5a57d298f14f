"""Rule classes: their parents, their rates, and that no rule escapes its pod's limit."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import IpMatch, PortMatch, PortRange, Rule
from netqos.testing import states
from netqos.testing.states import M
from netqos.testing.strategies import desired_states, rates
from netqos_tc.classifier import rules as pod_rules
from netqos_tc.htb.classids import MinorAllocator, names_of
from netqos_tc.model import handles
from netqos_tc.model.class_names import ClassName
from netqos_tc.model.edits import Edit
from netqos_tc.model.keys import ClassKey, Key, QueueKey, RootKey, RulesKey, SetKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ClassSpec, ElementSpec, RulesSpec, Spec
from netqos_tc.plan.desired import KernelFeatures, build_layout
from tests.unit.netqos_tc.plan.planning import UP, apply_state, kernel, plan
from tests.unit.netqos_tc.tckernel import ModelKernel

TX, RX = Direction.TX, Direction.RX
Rules = PerDirection[tuple[Rule, ...]]
HTTP = (PortMatch(ranges=(PortRange(low=80, high=80),)),)


def pod(rules: Rules, level: Level = Level.L1, **limits: int) -> DesiredPod:
    return states.pod("prod/web", level, addresses=("10.88.0.10",), rules=rules, **limits)  # type: ignore[arg-type]


def tree(model: ModelKernel, ifindex: int) -> dict[str, tuple[str, int, int]]:
    """Return the parent, rate and ceiling (bytes per second) of each class of the only workload, by name."""
    named = names_of(model.specs)
    (owner,) = {name.owner for name in named}
    names = {minor: str(name).removeprefix(owner).strip() or "own" for name, minor in named.items()}
    classes = {
        key.minor: spec
        for key, spec in model.specs.items()
        if isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and key.ifindex == ifindex
    }
    parents = {minor: handles.minor_of(spec.parent) for minor, spec in classes.items()}
    groups = {parents[minor]: "group" for minor in names if minor in parents} | {
        minor: level.name for level, minor in handles.LEVELS.items()
    }
    shown = names | {minor: name for minor, name in groups.items() if name == "group"}
    return {
        name: (groups[parents[minor]], classes[minor].rate, classes[minor].ceil)
        for minor, name in shown.items()
        if minor in classes
    }


def test_rules_at_the_pods_level_share_its_limit() -> None:
    rules: Rules = PerDirection(
        tx=(
            Rule(matches=HTTP, maximum_bps=8 * M),
            Rule(matches=(), dscp=10),
            Rule(matches=(), minimum_bps=4 * M),
            Rule(matches=(), level=Level.L1),
        ),
        rx=(),
    )
    model = kernel()
    apply_state(model, states.node((pod(rules, tx_bps=80 * M),), uplinks=(UP,)))
    own = 36_621 // 8  # an L1 leaf: m1/8192
    assert tree(model, 2) == {
        "group": ("L1", (36_621 * 2 + 4 * M) // 8, 10 * M),
        "own": ("group", own, 10 * M),
        "tx 0": ("group", own, M),
        "tx 2": ("group", 4 * M // 8, 10 * M),
    }
    assert tree(model, handles.IFB_INDEX) == {
        "group": ("L1", 21_972 // 8, 600 * M // 8),
        "own": ("group", 21_972 // 8, 600 * M // 8),
    }


def test_a_rule_with_another_level_gets_a_leaf_under_that_level() -> None:
    rules: Rules = PerDirection(tx=(), rx=(Rule(matches=HTTP, level=Level.L0, maximum_bps=16 * M),))
    model = kernel()
    apply_state(model, states.node((pod(rules),), uplinks=(UP,)))
    assert tree(model, handles.IFB_INDEX) == {
        "own": ("L1", 21_972 // 8, 600 * M // 8),
        "rx 0": ("L0", 300 * M // 1024 // 8, 2 * M),
    }
    assert tree(model, 2) == {"own": ("L1", 36_621 // 8, 100 * M)}


def test_a_pod_changes_leaf_only_for_its_first_and_last_rule_class() -> None:
    http_rule, two = Rule(matches=HTTP, maximum_bps=8 * M), Rule(matches=(), minimum_bps=M)
    model, seen = kernel(), []
    for rules in ((), (http_rule,), (http_rule, two), (two,), (Rule(matches=(), dscp=10),), ()):
        listed: PerDirection[tuple[Rule, ...]] = PerDirection(tx=rules, rx=())
        apply_state(model, states.node((pod(listed),), uplinks=(UP,)))
        seen.append(names_of(model.specs)[ClassName(pod(states.NO_RULES).uid)])
    assert seen[0] != seen[1] == seen[2] == seen[3] != seen[4] == seen[5]
    assert not [key for key in model.specs if isinstance(key, RulesKey)]


def test_a_rule_keeps_its_class_for_another_rate_and_never_takes_that_of_another_rule() -> None:
    http_rule, two = (
        Rule(matches=HTTP, maximum_bps=90 * M),
        Rule(matches=(IpMatch(networks=("10.0.0.0/8",)),), maximum_bps=M),
    )
    model, seen = kernel(), []
    for rules in ((http_rule, two), (replace(http_rule, maximum_bps=8 * M), two), (two, http_rule)):
        web = pod(PerDirection(tx=rules, rx=()))
        apply_state(model, states.node((web,), uplinks=(UP,)))
        seen.append({names_of(model.specs)[ClassName(web.uid, TX, item)] for item in (0, 1)})
    assert seen[0] == seen[1]
    assert seen[1].isdisjoint(seen[2])


def test_an_incomplete_state_never_gives_a_pod_its_first_rule() -> None:
    """The leaf cannot move yet, and a rule class beside it would double the pod's limit."""
    model = kernel()
    apply_state(model, states.node((pod(states.NO_RULES, tx_bps=8 * M),), uplinks=(UP,)))
    before = dict(model.specs)
    rules: Rules = PerDirection(tx=(Rule(matches=HTTP, maximum_bps=M),), rx=())
    apply_state(model, states.incomplete(states.node((pod(rules, tx_bps=8 * M),), uplinks=(UP,))))
    assert model.specs == before


def test_minors_are_read_back_and_not_reused_while_referenced() -> None:
    model = kernel()
    rules: Rules = PerDirection(
        tx=(Rule(matches=HTTP, maximum_bps=M),), rx=(Rule(matches=HTTP, maximum_bps=2 * M),)
    )
    web = pod(rules)
    apply_state(model, states.node((web,), uplinks=(UP,)))
    named = names_of(model.specs)
    allocator = MinorAllocator(model.observe(), keep=False)
    leaf = named[ClassName(web.uid)]
    (group,) = {
        handles.minor_of(spec.parent)
        for key, spec in model.specs.items()
        if isinstance(key, ClassKey) and isinstance(spec, ClassSpec) and key.minor == leaf
    }
    assert allocator.assign({ClassName(web.uid, is_group=True): handles.LEVELS[Level.L1]}) == {
        ClassName(web.uid, is_group=True): group
    }
    expected = {ClassName(web.uid, direction, 0): group for direction in Direction}
    assert allocator.assign(expected) == {name: named[name] for name in expected}
    only_rules = TcObserved(
        ours={key: spec for key, spec in model.specs.items() if isinstance(spec, RulesSpec)}
    )
    taken = {*named.values()} - {leaf}
    fresh = MinorAllocator(only_rules, keep=False).assign(dict.fromkeys(named, group))
    assert not {*fresh.values()} & taken


def test_unenforceable_rules_are_reported() -> None:
    rules: Rules = PerDirection(
        tx=(Rule(matches=HTTP, level=Level.L0), Rule(matches=(), maximum_bps=M)),
        rx=(Rule(matches=(), level=Level.L0),),
    )
    off = states.switched_off(states.node((pod(rules, tx_bps=2_000),), uplinks=(UP,)))
    findings = plan(off, kernel().observe()).findings
    assert {(finding.code, finding.subject, "limit" in finding.message) for finding in findings} == {
        ("not-enforced-rules-ingress", "pod prod/web", False),
        ("not-enforced-rules-egress", "pod prod/web", True),
    }


@pytest.mark.parametrize("rule", [Rule(matches=HTTP, maximum_bps=3 * M), Rule(matches=HTTP, dscp=46)])
@pytest.mark.parametrize("direction", list(Direction))
def test_a_maximum_or_dscp_alone_creates_a_tree(rule: Rule, direction: Direction) -> None:
    rules: Rules = PerDirection(tx=(rule,), rx=()) if direction is TX else PerDirection(tx=(), rx=(rule,))
    off = states.switched_off(states.node((pod(rules),), uplinks=(UP,)))
    model = kernel()
    apply_state(model, off)
    device = UP.index if direction is Direction.TX else handles.IFB_INDEX
    assert {key.ifindex for key in model.specs if isinstance(key, RootKey)} == {device}
    assert [key.direction for key in model.specs if isinstance(key, RulesKey)] == [direction]
    assert not plan(off, model.observe())
    apply_state(model, states.switched_off(states.node((pod(PerDirection(tx=(), rx=())),), uplinks=(UP,))))
    assert not any(isinstance(key, RootKey | RulesKey) for key in model.specs)


def test_a_level_and_a_minimum_need_network_qos() -> None:
    rules: Rules = PerDirection(tx=(Rule(matches=HTTP, level=Level.L0, minimum_bps=M),), rx=())
    off = states.switched_off(states.node((pod(rules),), uplinks=(UP,)))
    planned = plan(off, kernel().observe())
    assert not planned
    assert [finding.code for finding in planned.findings] == ["not-enforced-rules-egress"]


def test_each_rule_object_names_what_it_enforces() -> None:
    rules: Rules = PerDirection(tx=(Rule(matches=HTTP, maximum_bps=8 * M),), rx=())
    model = kernel()
    made = apply_state(model, states.node((pod(rules, tx_bps=80 * M),), uplinks=(UP,)))
    named = names_of(model.specs)
    web = next(name for name in named if name.item is None)
    denied = {
        operation.payload.key: operation.denied
        for operation in made.operations
        if isinstance(operation.payload, Edit)
    }
    group = handles.minor_of(model.specs[ClassKey(UP.index, named[web])].parent)  # type: ignore[union-attr]
    for minor, code in (
        (named[ClassName(web.owner, TX, 0)], "not-enforced-rules-egress"),
        (group, "not-enforced-egress"),
        (named[web], "not-enforced-egress"),
    ):
        assert denied[ClassKey(UP.index, minor)] == ((code, "pod prod/web"),)
    assert denied[RulesKey(TX, named[web])] == (("not-enforced-rules-egress", "pod prod/web"),)


def test_sets_are_shared_and_deleted_with_their_last_user() -> None:
    ports = PortMatch(ranges=tuple(PortRange(low=port, high=port) for port in (80, 443, 8000, 9000, 9100)))
    rules: Rules = PerDirection(tx=(Rule(matches=(ports,), dscp=10),), rx=())
    pods = [
        replace(pod(rules), uid=PodUid(name), name=name, addresses=(f"10.88.0.{number}",))
        for number, name in enumerate(("a", "b"), 10)
    ]
    model = kernel()
    for left in (pods, pods[:1], pods[1:], []):
        apply_state(model, states.node(tuple(left), uplinks=(UP,)))
        assert sum(isinstance(key, SetKey) for key in model.specs) == (2 if left else 0)
        assert not plan(states.node(tuple(left), uplinks=(UP,)), model.observe())


RULES = st.builds(
    lambda level, dscp, least, most: Rule(
        matches=(IpMatch(),), level=level, dscp=dscp, minimum_bps=least, maximum_bps=most
    ),
    st.none() | st.sampled_from(Level),
    st.none() | st.integers(0, 63),
    st.none() | rates(1_000, 50 * M),
    st.none() | rates(1_000, 500 * M),
)


@settings(max_examples=60)
@given(
    st.lists(RULES, max_size=16),
    st.sampled_from(Level),
    st.none() | rates(20_000, 2_000 * M),
    st.sampled_from(Direction),
)
def test_no_class_of_a_rule_is_outside_of_the_pods_limit(
    rules: list[Rule], level: Level, limit_bps: int | None, direction: Direction
) -> None:
    listed = PerDirection(tx=tuple(rules), rx=()) if direction is TX else PerDirection(tx=(), rx=tuple(rules))
    limits = PerDirection(tx=limit_bps, rx=None) if direction is TX else PerDirection(tx=None, rx=limit_bps)
    model = kernel()
    apply_state(model, states.node((replace(pod(listed, level), limits_bps=limits),), uplinks=(UP,)))
    classes = tree(model, 2 if direction is TX else handles.IFB_INDEX)
    inside = {name: htb_class for name, htb_class in classes.items() if htb_class[0] == "group"}
    if limit_bps is not None:
        top = classes["group"] if inside else classes["own"]
        assert set(classes) == ({"group", *inside} if inside else {"own"})
        assert top[2] <= max(limit_bps // 8, 1)
        assert all(ceil <= top[2] for _parent, _rate, ceil in inside.values())
        assert sum(rate for _parent, rate, _ceil in inside.values()) <= max(top[2], 32 * len(inside))
    guarantee_bps = {TX: (500, 300, 200), RX: (300, 180, 120)}[direction]
    for checked_level in Level:
        names = [
            name
            for name, (parent, *_) in classes.items()
            if parent == checked_level.name or (parent == "group" and checked_level is level)
        ]
        taken = sum(classes[name][1] for name in names if name != "group")
        assert taken <= guarantee_bps[checked_level.value] * M // 8 // 2


RULE_LISTS = st.lists(RULES, max_size=3).map(tuple)
PODS = st.builds(
    lambda tx, rx, level: pod(PerDirection(tx=tx, rx=rx), level),
    RULE_LISTS,
    RULE_LISTS,
    st.sampled_from(Level),
)


@settings(max_examples=60)
@given(PODS, PODS, st.data())
def test_an_interrupted_rule_change_converges(
    first: DesiredPod, second: DesiredPod, data: st.DataObject
) -> None:
    model, other = kernel(), kernel()
    apply_state(model, states.node((first,), uplinks=(UP,)))
    expected = states.node((second,), uplinks=(UP,))
    operations = plan(expected, model.observe()).operations
    model.apply(operations[: data.draw(st.integers(0, len(operations)))])
    apply_state(model, expected)
    assert not plan(expected, model.observe())
    apply_state(other, expected)
    for ifindex in (2, handles.IFB_INDEX):
        assert tree(model, ifindex) == tree(other, ifindex)


def specs_of(desired: DesiredState) -> dict[Key, Spec]:
    layout = build_layout(
        desired, TcObserved(roots={2: Root(kind="noqueue", handle=0)}), Options(), KernelFeatures()
    )
    return dict(layout.specs)


@settings(max_examples=60)
@given(desired_states(UP))
def test_every_selected_class_is_a_leaf_with_a_qdisc(desired: DesiredState) -> None:
    specs = specs_of(desired)
    trees = {key.ifindex for key in specs if isinstance(key, ClassKey)}
    for key, spec in specs.items():
        if isinstance(key, RulesKey) and isinstance(spec, RulesSpec):
            minors = {key.minor, *(minor for _item, minor in pod_rules.classes(spec))}
            for ifindex in (
                tree_ifindex
                for tree_ifindex in trees
                if handles.kind_on(tree_ifindex).direction is key.direction
            ):
                assert all(QueueKey(ifindex, minor) in specs for minor in minors)
            assert any(
                isinstance(other_spec, ElementSpec) and other_spec.minor == key.minor
                for other_spec in specs.values()
            )
    parents = {
        ClassKey(key.ifindex, handles.minor_of(spec.parent))
        for key, spec in specs.items()
        if isinstance(key, ClassKey) and isinstance(spec, ClassSpec)
    }
    for key, spec in specs.items():
        if isinstance(key, ClassKey) and isinstance(spec, ClassSpec):
            assert (spec.prio is None) == (key in parents or key.minor in handles.INNER)


def test_an_add_only_plan_creates_no_unreferenced_class() -> None:
    """The chain cannot change, so every later plan would miss the class and create another."""
    plain, capped = (Rule(matches=HTTP),), (Rule(matches=HTTP, maximum_bps=8 * M),)
    before = states.node((pod(PerDirection(tx=capped, rx=plain)),), uplinks=(UP,))
    model = kernel()
    apply_state(model, before)
    after = states.node((pod(PerDirection(tx=(), rx=capped)),), uplinks=(UP,))
    classes = {key for key in model.specs if isinstance(key, ClassKey)}
    for _ in range(2):
        apply_state(model, states.incomplete(after))
        assert {key for key in model.specs if isinstance(key, ClassKey)} == classes
    apply_state(model, after)
    assert not plan(after, model.observe())
