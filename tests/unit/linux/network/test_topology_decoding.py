"""Decoding of routes and links from rtnetlink messages."""

from __future__ import annotations

import ipaddress
import socket
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyroute2.netlink import rtnl

from netqos.linux.netlink import Message, Request
from netqos.linux.network import links, routes
from netqos.linux.network.topology import Device, Route
from tests.unit.linux.network.route_entries import route
from tests.unit.rawnetlink import NESTED, attribute, string

RTMSG, RTNEXTHOP = struct.Struct("=BBBBBBBBI"), struct.Struct("=HBBi")
RT_TABLE_MAIN, RTN_UNICAST, RTNH_F_DEAD = 254, 1, 1
RTA_DST, RTA_OIF, RTA_PRIORITY, RTA_MULTIPATH = 1, 4, 6, 9
IFLA_IFNAME, IFLA_MASTER, IFLA_LINKINFO, IFLA_INFO_KIND = 3, 10, 18, 1


def message(
    to: str,
    *,
    device: int | None = 7,
    table: int = RT_TABLE_MAIN,
    kind: int = RTN_UNICAST,
    tos: int = 0,
    hops: tuple[tuple[int, int], ...] = (),
    metric: int | None = None,
) -> Message:
    network = ipaddress.ip_network(to)
    family = socket.AF_INET if network.version == 4 else socket.AF_INET6
    body = RTMSG.pack(family, network.prefixlen, 0, tos, table, 0, 0, kind, 0)
    if network.prefixlen:
        body += attribute(RTA_DST, network.network_address.packed)
    if device is not None:
        body += attribute(RTA_OIF, struct.pack("=I", device))
    if metric is not None:
        body += attribute(RTA_PRIORITY, struct.pack("=I", metric))
    if hops:
        packed = b"".join(RTNEXTHOP.pack(RTNEXTHOP.size, flags, 0, index) for index, flags in hops)
        body += attribute(RTA_MULTIPATH, packed)
    return Message(rtnl.RTM_NEWROUTE, 0, 1, body)


@pytest.mark.parametrize(
    ("given", "desired"),
    [
        (message("10.88.0.7/32"), route("10.88.0.7/32", 7)),
        (message("0.0.0.0/0", metric=100), route("0.0.0.0/0", 7, 100)),
        (message("::/0"), route("::/0", 7)),
        (message("fd00:88::7/128", metric=1024), route("fd00:88::7/128", 7, 1024)),
        (message("10.0.0.0/8", device=None, hops=((8, RTNH_F_DEAD), (9, 0))), route("10.0.0.0/8", 9)),
        (message("10.0.0.0/8", device=None, hops=((8, RTNH_F_DEAD),)), None),
        (message("10.0.0.0/8", device=None), None),
        (message("10.88.0.0/26", kind=6), None),  # a blackhole
        (message("10.88.0.7/32", table=255), None),
        (message("10.88.0.7/32", table=100), None),
        (message("10.88.0.7/32", tos=8), None),
        (message("fe80::/64"), None),
    ],
)
def test_only_unicast_routes_of_the_main_table_are_decoded(given: Message, desired: Route | None) -> None:
    assert routes.decode_route(given.body) == desired
    assert desired is None or not is_filtered_out(given)


def is_filtered_out(given: Message) -> bool:
    """Check whether the socket filter drops the route's event."""
    whole = Request(given.type, 0, given.body).frame(1)
    return any(
        (whole[condition.at : condition.at + len(condition.raw)] == condition.raw) is condition.is_equal
        for condition in routes.NOT_MAIN_ROUTES
    )


few = st.sampled_from((0, 1, 8))
heads = st.builds(
    RTMSG.pack,
    *(st.sampled_from((socket.AF_INET, socket.AF_INET6, 7)), few, few, few),
    *(
        st.sampled_from((RT_TABLE_MAIN, 255, 0)),
        few,
        few,
        st.sampled_from((RTN_UNICAST, 2, 5)),
        few,
    ),
)


@given(heads)
def test_the_socket_filter_drops_only_ignored_routes(head: bytes) -> None:
    message = Message(rtnl.RTM_NEWROUTE, 0, 1, head + attribute(RTA_OIF, struct.pack("=I", 7)))
    assert routes.decode_route(message.body) is None or not is_filtered_out(message)


def test_a_device_is_read_with_its_kind_and_its_bridge() -> None:
    body = links.IFINFOMSG.pack(0, 0, 12, links.IFF_UP, 0) + string(IFLA_IFNAME, "veth1")
    body += attribute(IFLA_MASTER, struct.pack("=I", 5))
    body += attribute(IFLA_LINKINFO | NESTED, string(IFLA_INFO_KIND, "veth"))
    lo = links.IFINFOMSG.pack(0, 0, 1, links.IFF_UP | links.IFF_LOOPBACK, 0) + string(IFLA_IFNAME, "lo")
    devices = links.decode_devices((body, lo))
    assert devices == {
        12: Device(name="veth1", kind="veth", master=5),
        1: Device(name="lo", is_loopback=True),
    }
