"""A device is exempt from the total only if no uplink can carry it."""

import pytest

from tests.unit.backend.other_nics import BRIDGE, NEITHER, NIC, ROUTED, SPARE, UPLINK, links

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


@pytest.mark.parametrize(("fields", "expected"), CASES.values(), ids=CASES)
def test_the_devices_below_decide(fields, expected):
    assert links(fields, "192.168.0.0/24") == expected


@pytest.mark.parametrize("network", ["192.168.0.1/32", "fe80::/64", "10.88.0.0/24"])
def test_a_pods_veth_is_no_nic(network):
    assert links({ROUTED: PAIR, UPLINK: PAIR}, network) == NEITHER
