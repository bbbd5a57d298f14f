"""The classes of shared limits, through any change of the pods."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from netqos.model.desired import Band, SharedLimit
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.rules import IpMatch, Rule
from netqos.testing import states
from netqos.testing.states import M
from netqos.testing.strategies import desired_states
from netqos_tc.classifier.table import owner_of
from netqos_tc.htb.leaves import Member, SharedClass, TreeParameters, leaf_factory
from netqos_tc.htb.limits import Extras
from netqos_tc.htb.shared_limits import factory_below
from netqos_tc.model import handles
from tests.unit.netqos_tc.plan.deferred_plans import apply
from tests.unit.netqos_tc.plan.planning import UP, kernel

LIMIT_BPS = 10 * M


@st.composite
def sharing_states(draw):
    """Put each pod into one of two namespaces with a shared egress limit, or into none."""
    state = draw(desired_states(UP))
    if state.directions.tx.levels is None:
        return state
    pods = (sharing(pod) if draw(st.integers(0, 2)) else pod for pod in state.pods)
    return replace(state, pods=tuple(pods))


def sharing(pod):
    namespace = "ab"[sum(pod.name.encode()) % 2]
    limit = SharedLimit(namespace=namespace, level=pod.level, bps=PerDirection(tx=LIMIT_BPS, rx=None))
    rules = replace(pod.rules, tx=tuple(replace(rule, level=None) for rule in pod.rules.tx))
    return replace(pod, shared_limit=limit, rules=rules)


@settings(max_examples=60)
@given(sharing_states(), sharing_states(), st.booleans())
def test_any_change_settles_with_the_rates_below_a_limit_inside_it(first, second, is_policy_known):
    model = kernel()
    apply(model, first)
    early = replace(second, complete=False, is_policy_known=is_policy_known)
    apply(model, early)
    assert apply(model, early)[0] == ()
    apply(model, second)
    assert apply(model, second)[0] == ()
    classes = {
        key.minor: spec
        for key, spec in model.observe().classes.items()
        if handles.kind_on(key.ifindex).direction is Direction.TX
    }
    leaves = {spec.owner: spec.minor for spec in model.observe().elements.values()}
    limited = set()
    for pod in second.pods:
        if pod.shared_limit and (minor := leaves.get(owner_of(pod.uid))):
            while minor not in handles.SHARED_LIMITS:
                minor = handles.minor_of(classes[minor].parent)
            limited.add(minor)
    for minor in filter(handles.SHARED_LIMITS.__contains__, classes):
        below = [spec for spec in classes.values() if handles.minor_of(spec.parent) == minor]
        assert below
        if minor in limited:
            assert classes[minor].ceil <= LIMIT_BPS // 8
            assert sum(spec.rate for spec in below) <= LIMIT_BPS // 8 // 2


def test_the_chain_of_a_leaf_that_awaits_its_deletion_does_not_renumber_a_rule():
    def node(level, address, network, *, complete):
        rule = Rule(matches=(IpMatch(networks=(network,)),), maximum_bps=M)
        pod = states.pod("dev/shell", level, addresses=[address], rules=PerDirection(tx=(rule,), rx=()))
        return replace(states.node([sharing(pod)], uplinks=[UP], complete=complete), is_policy_known=True)

    model = kernel()
    apply(model, node(Level.L1, "10.88.0.14", "10.1.0.0/16", complete=True))
    moved = node(Level.L0, "10.88.0.15", "10.2.0.0/16", complete=False)
    apply(model, moved)
    assert apply(model, moved)[0] == ()


@pytest.mark.parametrize("burst_bytes", [0, 1 << 20])
@pytest.mark.parametrize(
    ("limit_bps", "quantum", "kind"),
    [(M, 1518, "tbf"), (30 * M, 7500, "tbf"), (270 * M, 67_500, "tbf"), (2000 * M, 69_676, "bfifo")],
)
def test_a_leaf_splits_gso_packets_unless_they_fit_its_quantum(limit_bps, quantum, kind, burst_bytes):
    band = Band(guarantee_bps=3000 * M, ceiling_bps=10_000 * M)
    parameters = TreeParameters(ifindex=2, mtu=1500, total_bps=10_000 * M, bands=PerLevel(band, band, band))
    shared = SharedClass(handles.SHARED_LIMITS[0], Level.L2, limit_bps)
    member = Member(level=Level.L2, limit_bps=5000 * M, extras=Extras(0, burst_bytes), shared=shared)
    members = {0x1000: member}
    leaf, queue = factory_below(shared, leaf_factory(parameters, members, ()), members, ()).member(member)
    assert (leaf.quantum, queue.kind) == (quantum, kind)
