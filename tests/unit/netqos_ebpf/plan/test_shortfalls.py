"""The nodes on which the ebpf backend would enforce less than tc."""

from dataclasses import replace

import pytest

from netqos.linux.network.topology import Device
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model.inputs import Tunnel
from netqos.testing import states
from netqos.testing.states import M
from netqos_ebpf.plan import options, shortfalls
from netqos_ebpf.plan.objects import Queues
from tests.unit.netqos_ebpf.plan.planning import NODE, ROUTED, UPLINK, with_root

FOREIGN_ROOT = with_root("tbf", 0x10000)
ON_UPLINK = frozenset({UPLINK})
WIREGUARD = Tunnel(name="wg0", index=30, mtu=1420, kind="wireguard")
CAKE = Queues(root=Root(kind="cake", handle=0x10000))
WITH_EGRESS_PROGRAM = states.node(uplinks=[replace(states.uplink(), egress_program="other")])
NINE_UPLINKS = [states.uplink(f"up{number}", index=20 + number) for number in range(9)]


def find(desired=NODE, given=None, network=ROUTED, *, has_cni=False, **features):
    host = shortfalls.Host(network=network, **features)
    return shortfalls.find(desired, host, options.parse(given or {}), has_cni=has_cni)


@pytest.mark.parametrize(
    "case",
    [
        {},
        {"has_tcx": False},
        {"has_cni": True},
        {"network": with_root("htb", 0x4E510000)},
        {"network": with_root("mq", 0x10000, flow_limit=100)},
        {"network": FOREIGN_ROOT, "given": {"takeover": ["tbf"]}},
        {"network": replace(ROUTED, queues={10: CAKE})},
        {"shared_ingress": ON_UPLINK, "given": {"podNamespaces": "/run/netns"}},
        {"desired": WITH_EGRESS_PROGRAM, "ingress_qdisc": ON_UPLINK},
    ],
)
def test_ebpf_covers_the_node(case):
    assert find(**case) == []


@pytest.mark.parametrize(
    ("case", "cause"),
    [
        ({"has_fq": False}, "fq"),
        ({"network": FOREIGN_ROOT}, "tbf"),
        (
            {"desired": replace(NODE, tunnels=(WIREGUARD,)), "network": replace(ROUTED, queues={30: CAKE})},
            "cake",
        ),
        ({"given": {"ingress": "police"}}, "police"),
        ({"desired": states.node(uplinks=NINE_UPLINKS)}, "8 uplinks"),
        ({"desired": states.node(uplinks=[states.uplink(pool_bps=2000 * M)])}, "shares"),
        ({"shared_ingress": ON_UPLINK}, "foreign program"),
        ({"has_tcx": False, "desired": WITH_EGRESS_PROGRAM}, "tcx"),
        ({"has_tcx": False, "ingress_qdisc": ON_UPLINK}, "tcx"),
        ({"has_tcx": False, "has_cni": True}, "tcx"),
        ({"has_bpffs": False}, "BPF file system"),
        ({"has_cgroup_v2": False}, "cgroup v2"),
        ({"desired": replace(NODE, limits_within_node=True)}, "withinNode"),
        ({"network": replace(ROUTED, devices={10: Device(name="nk0", kind="netkit")})}, "netkit"),
    ],
)
def test_a_shortfall_names_its_cause(case, cause):
    (shortfall,) = find(**case)
    assert cause in shortfall
