"""Decoding of routes and links from rtnetlink messages."""

from __future__ import annotations

import ipaddress
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.linux import netlink
from netqos.linux.netlink import Message, Request, attribute, string
from netqos_tc.kernel import links
from netqos_tc.model.topology import Device, Route
from tests.unit.netqos_tc.model.test_topology import route


def message(
    to: str,
    *,
    device: int | None = 7,
    table: int = netlink.MAIN_TABLE,
    kind: int = netlink.UNICAST,
    tos: int = 0,
    hops: tuple[tuple[int, int], ...] = (),
    metric: int | None = None,
) -> Message:
    network = ipaddress.ip_network(to)
    family = netlink.INET if network.version == 4 else netlink.INET6
    body = netlink.ROUTE.pack(family, network.prefixlen, 0, tos, table, 0, 0, kind, 0)
    if network.prefixlen:
        body += attribute(netlink.ROUTE_TO, network.network_address.packed)
    if device is not None:
        body += attribute(netlink.ROUTE_DEVICE, struct.pack("=I", device))
    if metric is not None:
        body += attribute(netlink.ROUTE_METRIC, struct.pack("=I", metric))
    if hops:
        packed = b"".join(netlink.HOP.pack(netlink.HOP.size, flags, 0, index) for index, flags in hops)
        body += attribute(netlink.ROUTE_HOPS, packed)
    return Message(netlink.NEWROUTE, 0, 1, body)


@pytest.mark.parametrize(
    ("given", "wanted"),
    [
        (message("10.88.0.7/32"), route("10.88.0.7/32", 7)),
        (message("0.0.0.0/0", metric=100), route("0.0.0.0/0", 7, 100)),
        (message("::/0"), route("::/0", 7)),
        (message("fd00:88::7/128", metric=1024), route("fd00:88::7/128", 7, 1024)),
        (message("10.0.0.0/8", device=None, hops=((8, netlink.DEAD), (9, 0))), route("10.0.0.0/8", 9)),
        (message("10.0.0.0/8", device=None, hops=((8, netlink.DEAD),)), None),
        (message("10.0.0.0/8", device=None), None),
        (message("10.88.0.0/26", kind=6), None),  # a blackhole
        (message("10.88.0.7/32", table=255), None),
        (message("10.88.0.7/32", table=100), None),
        (message("10.88.0.7/32", tos=8), None),
        (message("fe80::/64"), None),
    ],
)
def test_which_routes_count(given: Message, wanted: Route | None) -> None:
    assert links.read_route(given) == wanted
    assert wanted is None or not is_of_no_use(given)


def is_of_no_use(given: Message) -> bool:
    """Whether the kernel does not even tell of it."""
    whole = Request(given.type, 0, given.body).frame(1)
    return any((whole[one.at : one.at + len(one.raw)] == one.raw) is one.is_equal for one in links.OF_NO_USE)


few = st.sampled_from((0, 1, 8))
heads = st.builds(
    netlink.ROUTE.pack,
    *(st.sampled_from((netlink.INET, netlink.INET6, 7)), few, few, few),
    *(st.sampled_from((netlink.MAIN_TABLE, 255, 0)), few, few, st.sampled_from((netlink.UNICAST, 2, 5)), few),
)


@given(heads)
def test_what_is_not_told_of_is_no_route_that_counts(head: bytes) -> None:
    message = Message(netlink.NEWROUTE, 0, 1, head + attribute(netlink.ROUTE_DEVICE, struct.pack("=I", 7)))
    assert links.read_route(message) is None or not is_of_no_use(message)


def test_a_device_is_read_with_its_kind_and_its_bridge() -> None:
    body = netlink.IFINFO.pack(0, 0, 12, netlink.UP, 0) + string(netlink.IFNAME, "veth1")
    body += attribute(netlink.MASTER, struct.pack("=I", 5))
    body += attribute(netlink.LINK_INFO | netlink.NESTED, string(netlink.INFO_KIND, "veth"))
    lo = netlink.IFINFO.pack(0, 0, 1, netlink.UP | netlink.LOOPBACK, 0) + string(netlink.IFNAME, "lo")
    found = links.read_devices(Message(netlink.NEWLINK, 0, 1, one) for one in (body, lo))
    assert found == {
        12: Device(name="veth1", kind="veth", master=5),
        1: Device(name="lo", is_loopback=True),
    }
