"""Build requests for links and routes, and decode the replies into the planner's topology. No I/O."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from pyroute2.netlink import rtnl
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg
from pyroute2.netlink.rtnl.ifstatsmsg import ifstatsmsg
from pyroute2.netlink.rtnl.rtmsg import rtmsg

from netqos.linux import monitor, netlink
from netqos.linux.netlink import Message, Request, attributes, text
from netqos.linux.routes import decode_route
from netqos.linux.topology import Device, Route, Routes
from netqos_tc.kernel import uapi
from netqos_tc.kernel.messages import build

_TOS_OFFSET, _TABLE_OFFSET, _TYPE_OFFSET = 3, 4, 7  # in struct rtmsg

IRRELEVANT_ROUTES: Final = (
    monitor.byte_is_not(_TOS_OFFSET, 0),
    monitor.byte_is_not(_TABLE_OFFSET, uapi.RT_TABLE_MAIN),
    monitor.byte_is_not(_TYPE_OFFSET, uapi.RTN_UNICAST),
)
"""Socket filter conditions, each of which matches only routes that `read_route` ignores."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A network interface.

    `kind` is empty for hardware and loopback. `queue_length` is in packets. `filtered` lists the IP versions for which
    a bridge calls the netfilter hooks. `peer_namespace` is the id of the namespace that holds the peer of a veth or
    netkit device, if that is another namespace.
    """

    ifindex: int
    name: str
    mtu: int
    kind: str = ""
    alias: str = ""
    is_up: bool = True
    is_loopback: bool = False
    queue_length: int = 0
    master: int = 0
    filtered: frozenset[int] = frozenset()
    peer_namespace: int | None = None


def get_link(ifindex: int, name: str = "") -> Request:
    """Request one link without its statistics, by name if `ifindex` is 0."""
    message = build(
        ifinfmsg, {"index": ifindex}, IFLA_EXT_MASK=uapi.RTEXT_FILTER_SKIP_STATS, IFLA_IFNAME=name or None
    )
    return Request.of(rtnl.RTM_GETLINK, 0, message)


def dump_links() -> Request:
    """Request all links without their statistics."""
    return Request.of(
        rtnl.RTM_GETLINK, netlink.DUMP, build(ifinfmsg, IFLA_EXT_MASK=uapi.RTEXT_FILTER_SKIP_STATS)
    )


@lru_cache(maxsize=64)
def get_device_stats(ifindex: int) -> Request:
    """Request the 64-bit statistics of one link."""
    fields = {"ifindex": ifindex, "filter_mask": 1 << (uapi.IFLA_STATS_LINK_64 - 1)}
    return Request.of(rtnl.RTM_GETSTATS, 0, build(ifstatsmsg, fields))


def dump_routes(family: int) -> Request:
    """Request the routes of all tables. Filtering by table needs strict checking, which affects every other dump."""
    return Request.of(rtnl.RTM_GETROUTE, netlink.DUMP, build(rtmsg, {"family": family}))


def read_link(message: Message) -> Link:
    """Decode a link."""
    _family, _type, ifindex, flags, _change = uapi.IFINFOMSG.unpack_from(message.body)
    parts = attributes(message.body, uapi.IFINFOMSG.size)
    info = attributes(parts.get(uapi.IFLA_LINKINFO, b""))
    kind = text(info.get(uapi.IFLA_INFO_KIND, b""))
    return Link(
        ifindex=ifindex,
        name=text(parts[uapi.IFLA_IFNAME]),
        mtu=_number(parts, uapi.IFLA_MTU),
        kind=kind,
        alias=text(parts.get(uapi.IFLA_IFALIAS, b"")),
        is_up=bool(flags & uapi.IFF_UP),
        is_loopback=bool(flags & uapi.IFF_LOOPBACK),
        queue_length=_number(parts, uapi.IFLA_TXQLEN),
        master=_number(parts, uapi.IFLA_MASTER),
        filtered=_netfilter_versions(info) if kind == "bridge" else frozenset(),
        peer_namespace=_peer_namespace(parts) if kind in {"veth", "netkit"} else None,
    )


def read_device_traffic(message: Message) -> tuple[tuple[int, int], tuple[int, int]]:
    """Return a link's (bytes, packets) received, and its (bytes, packets) sent."""
    stats = attributes(message.body, uapi.IF_STATS_MSG_SIZE)[uapi.IFLA_STATS_LINK_64]
    rx_packets, tx_packets, rx_bytes, tx_bytes = uapi.LINK_STATS64.unpack_from(stats)
    return (rx_bytes, rx_packets), (tx_bytes, tx_packets)


def read_devices(messages: Iterable[Message], *, filtered: frozenset[int] = frozenset()) -> dict[int, Device]:
    """Decode links by index. `filtered` lists the IP versions for which every bridge calls the netfilter hooks."""
    return {
        link.ifindex: Device(
            name=link.name,
            kind=link.kind,
            is_loopback=link.is_loopback,
            master=link.master,
            peer_namespace=link.peer_namespace,
            filtered=link.filtered | filtered if link.kind == "bridge" else frozenset(),
        )
        for link in map(read_link, messages)
    }


def read_routes(messages: Iterable[Message]) -> Routes:
    """Decode the unicast routes of the main table."""
    return Routes.of(route for route in map(read_route, messages) if route is not None)


def read_route(message: Message) -> Route | None:
    """Decode a unicast route of the main table. Other, link-local and dead routes yield None."""
    return decode_route(message.body)


def _peer_namespace(parts: Mapping[int, bytes]) -> int | None:
    if uapi.IFLA_LINK_NETNSID not in parts:
        return None
    namespace = int.from_bytes(parts[uapi.IFLA_LINK_NETNSID], sys.byteorder, signed=True)
    return namespace if namespace >= 0 else None


def _netfilter_versions(info: Mapping[int, bytes]) -> frozenset[int]:
    data = attributes(info.get(uapi.IFLA_INFO_DATA, b""))
    return frozenset(version for version, kind in uapi.IFLA_BR_NF_CALL.items() if any(data.get(kind, b"")))


def _number(parts: Mapping[int, bytes], kind: int) -> int:
    return int.from_bytes(parts.get(kind, b""), sys.byteorder)
