"""Every part of netqos takes a kind of device for the same thing."""

import ast

import pytest

from netqos.host.evidence.origins import Origin, origins
from netqos.host.network import device_kinds, tunnels, uplinks
from netqos.host.network.pod_traffic import DeviceReading
from netqos.linux.network.link_kinds import ALL_KINDS
from netqos.linux.network.links import Link
from netqos.linux.network.topology import Device, exits
from testbed.environment import ROOT
from tests.unit.backend.other_nics import NIC, ROUTED, links


@pytest.mark.parametrize(
    ("kind", "is_nic"), [("", True), ("ipoib", True), ("macvlan", True), ("veth", False), ("future", False)]
)
def test_all_parts_agree_on_a_nic(kind, is_nic):
    link = Link(index=ROUTED, name="net1", mtu=1500, kind=kind)
    reading = DeviceReading(at_s=0, traffic={}, links={ROUTED: link}, uplinks=frozenset(), devices={})
    bridged = {1: Device(name="br0", kind="bridge"), ROUTED: Device(name="net1", kind=kind, master=1)}
    answers = [
        links({ROUTED: {"kind": kind}}, "192.168.0.0/24") == NIC,
        origins(reading).get(ROUTED) is Origin.OTHER_NIC,
        ROUTED not in exits(1, bridged, uplinks=frozenset()),
        uplinks.is_nic(link),
    ]
    assert answers == [is_nic] * 4


@pytest.mark.parametrize("kind", ["wireguard", "amneziawg", "ovpn", "ovpn-dco", "tun"])
def test_a_vpn_is_a_tunnel_also_in_the_choice_of_uplinks(kind):
    link = Link(index=4, name="vpn0", mtu=1420, kind=kind)
    assert tunnels.makes_new_packets(link)
    assert not device_kinds.is_external(link)


def is_table_of_kinds(node):
    if not isinstance(node, ast.Set | ast.Tuple | ast.List):
        return False
    kinds = ALL_KINDS & {item.value for item in node.elts if isinstance(item, ast.Constant) and item.value}
    return len(kinds) >= (1 if isinstance(node, ast.Set) else 2)


def test_no_other_file_has_a_set_of_kinds():
    paths = [path for folder in ("agent", "plugins") for path in (ROOT / folder).rglob("*.py")]
    texts = {path: path.read_text() for path in paths if "rig" not in path.relative_to(ROOT).parts}
    naming = [path for path, text in texts.items() if any(f'"{kind}"' in text for kind in ALL_KINDS if kind)]
    file_names = [
        path.name for path in naming if any(map(is_table_of_kinds, ast.walk(ast.parse(texts[path]))))
    ]
    assert file_names == ["link_kinds.py"]
