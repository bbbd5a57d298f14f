"""Which tunnels and which limits within the node the layout covers, and what it says about the others."""

from dataclasses import replace

import pytest

from netqos.linux.network.topology import Device, Routes
from netqos.model.inputs import Tunnel
from netqos.model.levels import Direction
from netqos.testing import states
from netqos.testing.states import M
from netqos_tc.model import handles
from netqos_tc.model.keys import LimiterKey, ProgramKey, RootKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.topology import Hook
from netqos_tc.plan.desired import KernelFeatures, build_layout
from tests.unit.linux.network.route_entries import route

UPLINK, VETH, WG = states.uplink(index=2), 7, Tunnel(name="wg0", index=9, mtu=1420, kind="wireguard")
WEB = states.pod("prod/web", addresses=("10.88.0.10",), tx_bps=10 * M, rx_bps=5 * M)
DESIRED = states.node([WEB], uplinks=(UPLINK,))
OBSERVED = TcObserved(
    routes=Routes.of([route("10.88.0.0/24", VETH)]),
    devices={VETH: Device(name="veth7", kind="veth", peer_namespace=1)},
)


def lay_out(desired, observed=OBSERVED, **features):
    return build_layout(
        desired, observed, Options(), KernelFeatures(**{"has_bpf_classifier": True, **features})
    )


def keys(layout, kind):
    return {key for key in layout.specs if isinstance(key, kind)}


def codes(layout):
    return [finding.code for finding in layout.findings]


def test_wireguard_gets_programs_and_no_tree():
    layout = lay_out(replace(DESIRED, tunnels=(WG,)))
    assert keys(layout, ProgramKey) == {
        ProgramKey(9, handles.SAVE_CLASS),
        ProgramKey(2, handles.RESTORE_CLASS),
    }
    assert RootKey(9) not in layout.specs
    assert codes(layout) == []


@pytest.mark.parametrize(
    ("changes", "hooks", "has_programs"),
    [
        ({"tunnels": (replace(WG, kind="tun"),)}, {}, True),
        ({"tunnels": (replace(WG, egress_program="cil_to_wireguard"),)}, {}, True),
        ({"uplinks": (replace(UPLINK, egress_program="cil_to_netdev"),)}, {}, True),
        ({}, {2: Hook(has_ingress=True)}, True),
        ({}, {}, False),
    ],
)
def test_any_other_tunnel_gets_a_tree_for_the_limits_and_a_warning(changes, hooks, has_programs):
    desired = replace(DESIRED, **{"tunnels": (WG,), **changes})
    layout = lay_out(desired, replace(OBSERVED, hooks=hooks), has_bpf_classifier=has_programs)
    assert not keys(layout, ProgramKey)
    assert RootKey(9) in layout.specs
    assert 9 not in layout.adjustable
    assert codes(layout) == ["tunnel-hides-levels"]


def test_only_the_option_creates_limiters():
    assert not keys(lay_out(DESIRED), LimiterKey)
    layout = lay_out(replace(DESIRED, limits_within_node=True))
    assert [layout.specs[LimiterKey(VETH, direction)].rate * 8 for direction in Direction] == [10 * M, 5 * M]


@pytest.mark.parametrize(
    ("pods", "device"),
    [
        ([WEB, states.pod("prod/db", addresses=("10.88.0.11",))], OBSERVED.devices[VETH]),
        ([WEB], Device(name="cilium_host", kind="veth")),
        ([replace(WEB, addresses=(), host_network=True, cgroup_id=5)], OBSERVED.devices[VETH]),
    ],
    ids=["shared device", "gateway", "host network"],
)
def test_a_pod_without_a_veth_of_its_own_gets_a_warning_and_limits_nobody_else(pods, device):
    desired = replace(states.node(pods, uplinks=(UPLINK,)), limits_within_node=True)
    layout = lay_out(desired, replace(OBSERVED, devices={VETH: device}))
    assert not keys(layout, LimiterKey)
    assert codes(layout).count("within-node-not-limited") == 2
