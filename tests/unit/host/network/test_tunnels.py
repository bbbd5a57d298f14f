"""Which devices count as tunnels that make new packets."""

from __future__ import annotations

from netqos.host.network import tunnels
from netqos.linux.network.links import IFF_UP, Link
from netqos.model.inputs import UplinkFacts


def test_wireguard_and_tun_devices_count_unless_they_are_down_or_uplinks():
    mac = "02:00:00:00:00:01"
    links = [
        Link(index=2, name="wg0", mtu=1420, kind="wireguard", flags=IFF_UP),
        Link(index=3, name="tun0", mtu=1280, kind="tun", flags=IFF_UP),
        Link(index=4, name="tap0", mtu=1500, kind="tun", flags=IFF_UP, mac=mac),
        Link(index=5, name="flannel.1", mtu=1450, kind="vxlan", flags=IFF_UP, mac=mac),
        Link(index=6, name="down", mtu=1420, kind="wireguard"),
        Link(index=7, name="uplink", mtu=1420, kind="wireguard", flags=IFF_UP),
    ]
    tunnel_devices = tunnels.find(links, [UplinkFacts(name="uplink", index=7)])
    assert [(tunnel.name, tunnel.mtu, tunnel.keeps_flow_hash) for tunnel in tunnel_devices] == [
        ("wg0", 1420, True),
        ("tun0", 1280, False),
    ]
