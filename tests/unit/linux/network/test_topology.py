"""Route lookup, and the devices through which workloads are reached."""

from __future__ import annotations

import ipaddress

from hypothesis import given
from hypothesis import strategies as st

from netqos.linux.network.topology import Device, Route, Routes, exits
from tests.unit.linux.network.route_entries import route

networks4 = st.builds(
    lambda address, length: ipaddress.ip_network((address, length), strict=False),
    st.integers(0, 2**32 - 1),
    st.sampled_from([0, 8, 16, 24, 26, 31, 32]),
)


@given(st.lists(networks4, max_size=12), st.integers(0, 2**32 - 1))
def test_the_longest_prefix_decides(networks: list[ipaddress.IPv4Network], number: int) -> None:
    """Compare with a linear search; among equal networks the lowest metric wins."""
    address = ipaddress.IPv4Address(number)
    routes = [
        Route(4, network.prefixlen, int(network.network_address), place, 100 + place)
        for place, network in enumerate(networks)
    ]
    fitting = [
        (-candidate_route.length, candidate_route.metric, candidate_route.device)
        for candidate_route, network in zip(routes, networks, strict=True)
        if address in network
    ]
    expected = min(fitting)[2] if fitting else None
    assert Routes.of(routes).device(str(address)) == expected


def test_ip_versions_are_separate() -> None:
    routes = Routes.of([route("0.0.0.0/0", 2), route("fd00:88::/64", 5), route("fd00:88::7/128", 6)])
    devices = [routes.device(address) for address in ("10.88.0.7", "fd00:88::7", "fd00:88::8", "fd00:99::1")]
    assert devices == [2, 6, 5, None]


def test_a_bridges_exits_exclude_its_outbound_ports() -> None:
    devices = {
        5: Device(name="cni0", kind="bridge"),
        6: Device(name="veth1", kind="veth", master=5),
        7: Device(name="tap0", kind="tun", master=5),
        8: Device(name="eth0", master=5),
        9: Device(name="flannel.1", kind="vxlan", master=5),
        10: Device(name="veth2", kind="veth", master=11),
        12: Device(name="veth3", kind="veth", master=5),
    }
    assert exits(5, devices, uplinks=frozenset({12})) == {6, 7}
    assert exits(10, devices, uplinks=frozenset({12})) == {10}
    assert exits(99, devices, uplinks=frozenset()) == {99}
