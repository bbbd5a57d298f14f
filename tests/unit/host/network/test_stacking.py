"""The choice of shaping points for stacked devices."""

from __future__ import annotations

from itertools import permutations

import pytest

from netqos.host.network.stacking import carriers, shaping_points
from tests.unit.host.network.devices import link

LINKS = {
    device.name: device
    for device in (
        link("eth0", 2),
        link("eth1", 3),
        link("eth0.100", 10, "vlan", lower=2),
        link("eth0.200", 11, "vlan", lower=2),
        link("eth0.100.7", 12, "vlan", lower=10),
        link("host0", 13, "macvlan", lower=2),
        link("sec0", 14, "macsec", lower=3),
        link("bond0", 20, "bond"),
        link("eth2", 21, slave="bond", master=20),
        link("eth3", 22, slave="bond", master=20),
        link("bond0.5", 23, "vlan", lower=20),
        link("bond0.6", 24, "vlan", lower=20),
        link("team0", 25, "team"),
        link("eth4", 26, slave="team", master=25),
        link("br0", 30, "bridge"),
        link("eth5", 31, slave="bridge", master=30),
        link("veth1", 32, "veth", slave="bridge", master=30),
        link("tap1", 33, "tun", slave="bridge", master=30),
        link("br0.9", 34, "vlan", lower=30),
        link("br1", 40, "bridge"),
        link("eth6", 41, slave="bridge", master=40),
        link("eth7", 42, slave="bridge", master=40),
        link("br2", 50, "bridge"),
        link("veth2", 51, "veth", slave="bridge", master=50),
        link("br3", 55, "bridge"),
        link("bond1", 56, "bond", slave="bridge", master=55),
        link("eth8", 57, slave="bond", master=56),
        link("wg0", 60, "wireguard"),
        link("vx0", 61, "vxlan", lower=3),
        link("gre1", 62, "gre", lower=10),
        link("up0", 70, "veth", lower=71),
        link("far0", 71, "veth", lower=70),
        link("ppp0", 80, "ppp"),
    )
}
KNOWN = {device.index: device for device in LINKS.values()}


def shaped(routed: str, beyond: str = "") -> list[str]:
    points = shaping_points(
        [LINKS[name] for name in routed.split()], [LINKS[name] for name in beyond.split()], KNOWN
    )
    return [
        f"{place.link.name}<{','.join(served_link.name for served_link in place.serves)}" for place in points
    ]


@pytest.mark.parametrize(
    ("routed", "beyond", "expected"),
    [
        ("eth0", "", "eth0<eth0"),
        ("up0", "", "up0<up0"),
        ("ppp0", "", "ppp0<ppp0"),
        ("eth0 eth1", "", "eth0<eth0 eth1<eth1"),
        ("bond0", "", "bond0<bond0"),
        ("team0", "", "team0<team0"),
        ("eth2", "", "bond0<eth2"),
        ("bond0 eth2", "", "bond0<bond0,eth2"),
        ("bond0 eth0", "", "bond0<bond0 eth0<eth0"),
        ("eth0.100", "", "eth0.100<eth0.100"),
        ("host0", "", "host0<host0"),
        ("sec0", "", "sec0<sec0"),
        ("eth0.100 eth0", "", "eth0<eth0.100,eth0"),
        ("eth0 eth0.100", "", "eth0<eth0,eth0.100"),
        ("eth0.100 eth0.200", "", "eth0<eth0.100,eth0.200"),
        ("eth0.100 eth0.200 host0", "", "eth0<eth0.100,eth0.200,host0"),
        ("eth0.100.7 eth0.100", "", "eth0.100<eth0.100.7,eth0.100"),
        ("eth0.100.7 eth0.200", "", "eth0<eth0.100.7,eth0.200"),
        ("eth0.100 eth1", "", "eth0.100<eth0.100 eth1<eth1"),
        ("bond0.5", "", "bond0.5<bond0.5"),
        ("bond0.5 bond0.6", "", "bond0<bond0.5,bond0.6"),
        ("bond0.5 bond0", "", "bond0<bond0.5,bond0"),
        ("bond0.5 eth3", "", "bond0<bond0.5,eth3"),
        ("br0", "", "eth5<br0"),
        ("br0.9", "", "br0.9<br0.9"),
        ("br0 br0.9", "", "eth5<br0,br0.9"),
        ("br1", "", "br1<br1"),
        ("br2", "", "br2<br2"),
        ("br3", "", "bond1<br3"),
        ("wg0", "", "wg0<wg0"),
        ("wg0", "eth0", "eth0<wg0"),
        ("wg0", "vx0 eth1", "eth1<wg0"),
        ("wg0", "br0", "eth5<wg0"),
        ("wg0 eth0", "", "eth0<wg0,eth0"),
        ("wg0 eth1", "eth0", "eth1<wg0,eth1"),
        ("wg0", "wg0", "wg0<wg0"),
        ("vx0", "", "eth1<vx0"),
        ("vx0 eth1", "", "eth1<vx0,eth1"),
        ("gre1", "", "eth0.100<gre1"),
        ("gre1 eth0.200", "", "eth0<gre1,eth0.200"),
    ],
)
def test_default_routes_map_to_shaping_points(routed: str, beyond: str, expected: str) -> None:
    assert shaped(routed, beyond) == expected.split()


def test_no_shaping_point_carries_another() -> None:
    for names in permutations(["eth0", "eth0.100.7", "bond0.5", "eth2", "br0", "vx0", "wg0"], 4):
        shaped_links = [point.link for point in shaping_points([LINKS[name] for name in names], [], KNOWN)]
        for shaped_link in shaped_links:
            assert not {other.index for other in shaped_links} & set(carriers(shaped_link, KNOWN))


def test_the_other_end_of_a_veth_carries_nothing() -> None:
    assert carriers(LINKS["up0"], KNOWN) == ()
    assert carriers(LINKS["eth0.100.7"], KNOWN) == (10, 2)
    assert carriers(LINKS["bond0.5"], KNOWN) == (20, 21, 22)


def test_unknown_links_are_not_shaping_points() -> None:
    points = shaping_points([LINKS["eth0.100"], LINKS["br0"]], [], {})
    assert [point.link.name for point in points] == ["eth0.100", "br0"]
    assert [point.link.name for point in shaping_points([LINKS["vx0"]], [], {})] == ["vx0"]
