"""A device is exempt from the total only if no uplink can carry it."""

import pytest

from netqos.backend.other_links import OtherLinks, find
from netqos.linux.network.topology import Device, Routes
from netqos.testing import states
from netqos_tc.model.observed import TcObserved
from tests.unit.linux.network.test_topology import route

UPLINK, SPARE, ROUTED = 2, 3, 4
NIC, BRIDGE, NEITHER = OtherLinks(nics=(ROUTED,)), OtherLinks(bridges=(ROUTED,)), OtherLinks()
PAIR = {"kind": "veth", "peer_namespace": 1}
CASES = {
    "a NIC": ({ROUTED: {}}, NIC),
    "a container's NIC": ({ROUTED: PAIR, UPLINK: PAIR}, NIC),
    "a veth of a machine": ({ROUTED: PAIR}, NEITHER),
    "a bond of other NICs": ({ROUTED: {"kind": "bond"}, SPARE: {"master": ROUTED}}, NIC),
    "a VLAN on another NIC": ({ROUTED: {"kind": "vlan", "lower": SPARE}}, NIC),
    "a VLAN on the uplink": ({ROUTED: {"kind": "vlan", "lower": UPLINK}}, NEITHER),
    "the uplink's bridge": ({ROUTED: {"kind": "bridge"}, UPLINK: {"master": ROUTED}}, NEITHER),
    "a bridge of containers": ({ROUTED: {"kind": "bridge"}, SPARE: {**PAIR, "master": ROUTED}}, BRIDGE),
    "a bridge with a tunnel": (
        {ROUTED: {"kind": "bridge"}, SPARE: {"kind": "vxlan", "master": ROUTED}},
        NEITHER,
    ),
    "WireGuard": ({ROUTED: {"kind": "wireguard"}}, NEITHER),
    "cilium_host": ({ROUTED: {"kind": "veth", "lower": SPARE}}, NEITHER),
    "loopback": ({ROUTED: {"is_loopback": True}}, NEITHER),
}


def links(fields, network):
    devices = {
        index: Device(name=f"d{index}", **own) for index, own in {UPLINK: {}, SPARE: {}, **fields}.items()
    }
    observed = TcObserved(devices=devices, routes=Routes.of([route(network, ROUTED)]))
    return find(states.node(uplinks=(states.uplink(index=UPLINK),)), observed)


@pytest.mark.parametrize(("fields", "expected"), CASES.values(), ids=CASES)
def test_the_devices_below_decide(fields, expected):
    assert links(fields, "192.168.0.0/24") == expected


@pytest.mark.parametrize("network", ["192.168.0.1/32", "fe80::/64", "10.88.0.0/24"])
def test_a_pods_veth_is_no_nic(network):
    assert links({ROUTED: PAIR, UPLINK: PAIR}, network) == NEITHER
