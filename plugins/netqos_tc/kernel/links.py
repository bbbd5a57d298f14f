"""Devices as the kernel answers of them, from bytes to values. Pure.

Routes and devices as netlink messages, read into `places`. Pure.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from netqos.linux import monitor, netlink
from netqos.linux.netlink import Message, Request, attribute, attributes
from netqos_tc.model.topology import Device, Route, Routes


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A device of this namespace.

    `kind` is empty for hardware and loopback, `queue_length` in packets, `master` the device of which it is a part.
    `filtered`: of a bridge, the versions of IP whose frames are asked to pass the IP hooks.
    `peer_namespace`: the id of the network namespace that holds the other end of a veth or netkit pair, if another.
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


def read_link(message: Message) -> Link:
    """A device."""
    _family, _type, ifindex, flags, _change = netlink.IFINFO.unpack_from(message.body)
    parts = attributes(message.body, netlink.IFINFO.size)
    info = attributes(parts.get(netlink.LINK_INFO, b""))
    kind = _text(info.get(netlink.INFO_KIND, b""))
    return Link(
        ifindex=ifindex,
        name=_text(parts[netlink.IFNAME]),
        mtu=_number(parts.get(netlink.MTU)),
        kind=kind,
        alias=_text(parts.get(netlink.ALIAS, b"")),
        is_up=bool(flags & netlink.UP),
        is_loopback=bool(flags & netlink.LOOPBACK),
        queue_length=_number(parts.get(netlink.QUEUE_LENGTH)),
        master=_number(parts.get(netlink.MASTER)),
        filtered=_filtered(info) if kind == "bridge" else frozenset(),
        peer_namespace=_peer_namespace(parts) if kind in {"veth", "netkit"} else None,
    )


def read_device_traffic(message: Message) -> tuple[tuple[int, int], tuple[int, int]]:
    """The bytes and packets that a device has received, and those that it has sent."""
    packets, sent_packets, received, sent = netlink.STATS64.unpack_from(
        attributes(message.body, 12)[netlink.LINK64]
    )
    return (received, packets), (sent, sent_packets)


def _peer_namespace(parts: Mapping[int, bytes]) -> int | None:
    found = int(struct.unpack("=i", parts[netlink.LINK_NETNSID])[0]) if netlink.LINK_NETNSID in parts else -1
    return found if found >= 0 else None


def _filtered(info: Mapping[int, bytes]) -> frozenset[int]:
    data = attributes(info.get(netlink.INFO_DATA, b""))
    return frozenset(version for version, kind in netlink.BRIDGE_CALLS.items() if any(data.get(kind, b"")))


def _number(value: bytes | None) -> int:
    return 0 if value is None else int(struct.unpack("=I", value)[0])


def _text(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")


_VERSIONS: Final = {netlink.INET: 4, netlink.INET6: 6}
_LINK_LOCAL6: Final = b"\xfe\x80"
_TOS_AT, _TABLE_AT, _KIND_AT = 3, 4, 7  # in struct rtmsg

OF_NO_USE: Final = (
    monitor.byte_is_not(_TOS_AT, 0),
    monitor.byte_is_not(_TABLE_AT, netlink.MAIN_TABLE),
    monitor.byte_is_not(_KIND_AT, netlink.UNICAST),
)
"""What a socket may pass over of routes: each of these holds for none that `read_route` reads."""


def dump_routes(family: int) -> Request:
    """All routes of a family, of all tables: the kernel filters none without a flag that changes every dump."""
    return Request(netlink.GETROUTE, netlink.DUMP, netlink.ROUTE.pack(family, 0, 0, 0, 0, 0, 0, 0, 0))


def dump_links() -> Request:
    """All devices, without their counters."""
    body = netlink.IFINFO.pack(0, 0, 0, 0, 0) + attribute(
        netlink.EXT_MASK, struct.pack("=I", netlink.SKIP_STATS)
    )
    return Request(netlink.GETLINK, netlink.DUMP, body)


def read_routes(messages: Iterable[Message]) -> Routes:
    """The unicast routes of the main table."""
    return Routes.of(route for route in map(read_route, messages) if route is not None)


def read_route(message: Message) -> Route | None:
    """A unicast route of the main table that leads somewhere; None for any other, and for link-local networks."""
    family, length, _from, tos, table, _by, _scope, kind, _flags = netlink.ROUTE.unpack_from(message.body)
    if table != netlink.MAIN_TABLE or kind != netlink.UNICAST or tos or family not in _VERSIONS:
        return None
    parts = attributes(message.body, netlink.ROUTE.size)
    to = parts.get(netlink.ROUTE_TO, bytes(4 if family == netlink.INET else 16))
    device = _device(parts)
    if not device or to[:2] == _LINK_LOCAL6:
        return None
    metric = int.from_bytes(parts.get(netlink.ROUTE_METRIC, bytes(4)), sys.byteorder)
    return Route(_VERSIONS[family], length, int.from_bytes(to, "big"), metric, device)


def read_devices(messages: Iterable[Message], *, filtered: frozenset[int] = frozenset()) -> dict[int, Device]:
    """The devices by index; `filtered` are the versions of IP that pass the IP hooks on every bridge."""
    links = map(read_link, messages)
    return {
        one.ifindex: Device(
            name=one.name,
            kind=one.kind,
            is_loopback=one.is_loopback,
            master=one.master,
            peer_namespace=one.peer_namespace,
            filtered=one.filtered | filtered if one.kind == "bridge" else frozenset(),
        )
        for one in links
    }


def _device(parts: Mapping[int, bytes]) -> int:
    """The device of a route's first hop that is not dead, 0 for none."""
    if netlink.ROUTE_DEVICE in parts:
        return int(struct.unpack("=I", parts[netlink.ROUTE_DEVICE])[0])
    hops, offset = parts.get(netlink.ROUTE_HOPS, b""), 0
    while offset + netlink.HOP.size <= len(hops):
        length, flags, _weight, device = netlink.HOP.unpack_from(hops, offset)
        if not flags & netlink.DEAD:
            return int(device)
        offset += max((length + 3) & ~3, netlink.HOP.size)
    return 0
