"""Planning the ingress that is shaped on the uplinks: the host's, and that of ipvlan and macvlan pods."""

from dataclasses import replace

import pytest

from netqos.linux.network.topology import Device
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level, PerDirection
from netqos.testing import states
from netqos.testing.states import M
from netqos_ebpf import counters
from netqos_ebpf.kernel.values import DOWNLOADS_SLOT, FIRST_SLOT, Counters, Program
from netqos_ebpf.plan.objects import DOWNLOADS, CgroupKey, HookKey, Observed, SiblingKey, SlotKey, UplinkKey
from tests.unit.netqos_ebpf.plan.planning import (
    NODE,
    ROUTED,
    RULE,
    UPLINK,
    codes,
    layout,
    routes,
    step,
    with_root,
)

TX, RX = Direction
SIBLING = states.pod("a/sibling", Level.L2, addresses=("198.18.0.9", "fd00:1::9"), rx_bps=M)
ON_UPLINK = replace(ROUTED, routes=routes({"0.0.0.0/0": UPLINK, "::/0": UPLINK, "10.88.0.12": 12}))


def on_host(level=Level.L1, **more):
    return replace(states.pod("a/host", level, host_network=True, **more), cgroup_id=7)


def lookups(specs):
    return specs[UplinkKey(UPLINK)].has_flows, specs[UplinkKey(UPLINK)].has_siblings


@pytest.mark.parametrize(
    ("pod", "is_shaped"),
    [
        (on_host(Level.L0, tx_bps=M), False),
        (on_host(Level.L0, rx_bps=M), True),
        (
            on_host(
                Level.L0, rules=PerDirection(tx=(), rx=(replace(RULE, maximum_bps=None, minimum_bps=M),))
            ),
            True,
        ),
        (on_host(Level.L2), True),
        (NODE.pods[0], False),
    ],
)
def test_connections_are_looked_up_only_for_a_host_workload_that_needs_it(pod, is_shaped):
    _, _, observed = step(states.node([pod]), Observed(network=ROUTED))
    made = layout(states.node([pod]), observed=observed)
    assert (made.specs[SlotKey(FIRST_SLOT)].by_flow, lookups(made.specs)) == (is_shaped, (is_shaped, False))
    assert made.findings == []
    directions = {leaf_counters.direction for leaf_counters in counters.by_pod({}, made, observed)[pod.uid]}
    assert (RX in directions) == (is_shaped or not pod.host_network)


def test_downloads_are_shaped_only_after_the_critical_cgroups_are_known():
    desired = replace(NODE, host_ingress=Level.L2, critical_cgroups=(("/system.slice/ssh.service", 5),))
    created, _, observed = step(desired, Observed(network=ROUTED))
    edits = {operation.payload.key: operation.payload for operation in created}
    assert list(edits).index(CgroupKey(5)) < list(edits).index(DOWNLOADS)
    assert CgroupKey(5) in edits[DOWNLOADS].needs
    assert (observed.specs[DOWNLOADS].level, lookups(observed.specs)) == (Level.L2, (True, False))
    read = {(DOWNLOADS_SLOT, RX): Counters(bytes=9)}
    (leaf,) = counters.downloads(read, layout(desired, observed=observed), observed)[DOWNLOADS_UID]
    assert (leaf.direction, leaf.sent_bytes) == (RX, 9)
    _, _, observed = step(NODE, observed)
    assert (DOWNLOADS in observed.specs, lookups(observed.specs)) == (False, (False, False))


def test_a_sibling_counts_as_enforced_once_a_packet_has_passed_the_uplink():
    desired = states.node([SIBLING, states.PODS[2]])
    made = layout(desired, ON_UPLINK)
    assert {key.address for key in made.specs if isinstance(key, SiblingKey)} == set(SIBLING.addresses)
    assert (lookups(made.specs), codes(made)) == ((True, True), [("not-enforced-bypass", "pod a/sibling")])
    seen = Observed(network=ON_UPLINK, seen_siblings=frozenset({"fd00:1::9"}))
    assert codes(layout(desired, observed=seen)) == [("source-not-verified", "up0")]
    local = layout(replace(desired, limits_within_node=True), observed=seen)
    assert ("within-node-not-limited", "pod a/sibling") in codes(local)


@pytest.mark.parametrize(("kind", "programs"), [("ipvlan", [Program.TO_SIBLING]), ("vlan", []), ("", [])])
def test_a_sibling_behind_another_device_must_also_be_seen_on_an_uplink(kind, programs):
    devices = {**ROUTED.devices, 7: Device(name="other", kind=kind)}
    network = replace(ROUTED, devices=devices, routes=routes({"198.18.0.9": 7, "fd00:1::9": 7}))
    made = layout(states.node([SIBLING]), network)
    assert [key.program for key in made.specs if isinstance(key, HookKey) and key.ifindex == 7] == programs
    assert codes(made) == [("not-enforced-bypass", "pod a/sibling")]
    assert SiblingKey("198.18.0.9") in made.specs


@pytest.mark.parametrize("is_policy_known", [False, True])
def test_lookups_stay_on_for_pods_that_are_not_listed_yet(is_policy_known):
    _, _, observed = step(states.node([SIBLING, on_host()]), Observed(network=ON_UPLINK))
    _, _, after = step(replace(states.incomplete(states.node(())), is_policy_known=is_policy_known), observed)
    assert after.specs == observed.specs
    assert lookups(after.specs) == (True, True)


def test_a_pod_that_loses_its_route_is_not_drift():
    _, _, observed = step(NODE, Observed(network=ROUTED))
    changed, _, after = step(NODE, replace(observed, network=ON_UPLINK))
    assert lookups(after.specs) == (True, True)
    assert [operation.subject for operation in changed if operation.is_repair] == []


def test_ingress_edt_needs_fq_on_the_uplink_for_the_hosts_downloads():
    network, denied = with_root("tbf", 0x10000), ("not-enforced-guarantees", "rx")
    assert denied not in codes(layout(NODE, network, ingress="edt"))
    assert denied in codes(layout(replace(NODE, host_ingress=Level.L1), network, ingress="edt"))


def test_pulls_turn_on_only_their_own_lookups_which_stay_until_the_policy_is_known():
    pulls = replace(NODE, host_ingress=Level.L1, has_only_pulls=True)
    _, _, observed = step(pulls, Observed(network=ROUTED))
    for desired in (pulls, replace(NODE, complete=False)):
        uplink = layout(desired, observed=observed).specs[UplinkKey(UPLINK)]
        assert (uplink.has_pulls, uplink.has_flows) == (True, False)


def test_pulls_that_cannot_be_held_are_left_alone_without_a_warning():
    pulls = replace(NODE, host_ingress=Level.L1, has_only_pulls=True)
    made = layout(pulls, with_root("tbf", 0x10000), ingress="edt")
    severities = {
        finding.code: finding.severity.value for finding in made.findings if finding.subject != "tx"
    }
    assert (DOWNLOADS in made.specs, severities["host-ingress-not-enforced"]) == (False, "info")
    assert ("not-enforced-guarantees", "rx") not in codes(made)


def test_no_step_to_or_from_auto_shapes_all_downloads():
    pulls = replace(NODE, host_ingress=Level.L1, has_only_pulls=True)
    _, _, observed = step(NODE, Observed(network=ROUTED))
    turned_on, _, observed = step(pulls, observed)
    turned_off, _, _ = step(NODE, observed)
    assert [operation.payload.key for operation in turned_on] == [UplinkKey(UPLINK), DOWNLOADS]
    assert [operation.payload.key for operation in turned_off] == [DOWNLOADS, UplinkKey(UPLINK)]
