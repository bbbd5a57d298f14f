"""Routes, nexthop objects and routing rules, decoded from rtnetlink message bodies. No I/O.

Attribute numbers are from include/uapi/linux/{rtnetlink,nexthop,fib_rules}.h.
"""

from __future__ import annotations

import ipaddress
import socket
import struct
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from pyroute2.netlink import rtnl
from pyroute2.netlink.rtnl.rtmsg import rtmsg

from netqos.linux import monitor
from netqos.linux.netlink import DUMP, Request, attributes, text
from netqos.linux.network.links import u32
from netqos.linux.network.topology import Route
from netqos.model.routing import RoutingRule

TABLE_MAIN: Final = 254
IP_VERSIONS: Final[Mapping[int, int]] = {socket.AF_INET: 4, socket.AF_INET6: 6}

_RTMSG: Final = struct.Struct("=BBBBBBBBI")
_RTNEXTHOP: Final = struct.Struct("=HBBi")
_NHMSG: Final = struct.Struct("=BBBBI")
_NEXTHOP_GRP: Final = struct.Struct("=IBBH")
_FIB_RULE_HDR: Final = struct.Struct("=BBBBBxxBI")

_RTA_DST = 1
_RTA_OIF = 4
_RTA_PRIORITY = 6
_RTA_MULTIPATH = 9
_RTA_TABLE = 15
_RTA_NH_ID = 30
_RTN_UNICAST = 1
_RTNH_F_DEAD = 1
_NHA_GROUP = 2
_NHA_BLACKHOLE = 4
_NHA_OIF = 5
_FR_ACT_TO_TBL = 1
_FR_ACT_GOTO = 2
_FIB_RULE_INVERT = 2
_FRA_SRC = 2
_FRA_IIFNAME = 3
_FRA_GOTO = 4
_FRA_PRIORITY = 6
_FRA_SUPPRESS_PREFIXLEN = 14
_FRA_TABLE = 15
_FRA_OIFNAME = 17
_OTHER_SELECTORS: Final = frozenset({1, 10, 12, 13, 16, 20, 22, 23, 24, 25, 26})
"""Destination, fwmark, tunnel id, interface group, fwmask, uid, protocol, ports, DSCP and flow label."""

_LINK_LOCAL6: Final = b"\xfe\x80"
_NOT_SUPPRESSED: Final = 0xFFFFFFFF
_TABLE_L3MDEV = 0
_TABLE_LOCAL = 255
_MAIN_RULE_PRIORITY: Final = 32766
_TOS_OFFSET, _TABLE_OFFSET, _TYPE_OFFSET = 3, 4, 7  # in struct rtmsg

NOT_MAIN_ROUTES: Final = (
    monitor.byte_is_not(_TOS_OFFSET, 0),
    monitor.byte_is_not(_TABLE_OFFSET, TABLE_MAIN),
    monitor.byte_is_not(_TYPE_OFFSET, _RTN_UNICAST),
)
"""Socket filter conditions, each of which matches only routes that `decode_route` ignores."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DefaultRoute:
    """A default route, or one half of a split default route. A multipath route has several `devices`.

    `nexthop` is the id of its nexthop object; with net.ipv4.nexthop_compat_mode=0 the kernel reports no devices.
    `half` is 0 for 0.0.0.0/1 and ::/1, 1 for 128.0.0.0/1 and 8000::/1, and None for a route with prefix length 0.
    """

    family: int
    metric: int
    devices: tuple[int, ...]
    nexthop: int = 0
    table: int = TABLE_MAIN
    half: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class TableLookup:
    """A rule that looks up a table. With `suppress_prefixlength 0` it ignores /0 routes, but still uses /1 routes."""

    rule: RoutingRule
    needs_split_default: bool = False


@lru_cache(maxsize=2)
def dump_routes(family: int) -> Request:
    """Request the routes of all tables. Filtering by table needs strict checking, which affects every other dump."""
    message = rtmsg()
    message["family"] = family
    return Request.of(rtnl.RTM_GETROUTE, DUMP, message)


def decode_default_route(body: bytes) -> DefaultRoute | None:
    """Decode a live unicast /0 or /1 route. Return None for any other route, without reading its attributes."""
    family, length, _source, tos, table, _protocol, _scope, kind, flags = _RTMSG.unpack_from(body)
    if length > 1 or tos or kind != _RTN_UNICAST or flags & _RTNH_F_DEAD or family not in IP_VERSIONS:
        return None
    attrs = attributes(body, _RTMSG.size)
    devices = (
        (u32(attrs[_RTA_OIF]),) if _RTA_OIF in attrs else tuple(_live_hops(attrs.get(_RTA_MULTIPATH, b"")))
    )
    route = DefaultRoute(
        family=family,
        metric=u32(attrs.get(_RTA_PRIORITY)),
        devices=devices,
        nexthop=u32(attrs.get(_RTA_NH_ID)),
        table=u32(attrs.get(_RTA_TABLE)) or table,
        half=int(any(attrs.get(_RTA_DST, b""))) if length else None,
    )
    return route if devices or route.nexthop else None


@lru_cache(maxsize=4096)  # every new pod causes a dump of all routes
def decode_route(body: bytes) -> Route | None:
    """Decode a unicast route of the main table. Other, link-local and dead routes yield None."""
    family, length, _source, tos, table, _protocol, _scope, kind, _flags = _RTMSG.unpack_from(body)
    if table != TABLE_MAIN or kind != _RTN_UNICAST or tos or family not in IP_VERSIONS:
        return None
    attrs = attributes(body, _RTMSG.size)
    destination = attrs.get(_RTA_DST, b"")
    device = u32(attrs.get(_RTA_OIF)) or next(_live_hops(attrs.get(_RTA_MULTIPATH, b"")), 0)
    if not device or destination[:2] == _LINK_LOCAL6:
        return None
    network = int.from_bytes(destination, "big")
    metric = u32(attrs.get(_RTA_PRIORITY))
    return Route(IP_VERSIONS[family], length, network, metric, device)


def decode_nexthop(body: bytes) -> tuple[int, tuple[int, ...]]:
    """Return a nexthop object's ifindex (0 if it has none) and, for a group, the ids of its members."""
    attrs = attributes(body, _NHMSG.size)
    if _NHA_BLACKHOLE in attrs:
        return 0, ()
    members = tuple(entry[0] for entry in _NEXTHOP_GRP.iter_unpack(attrs.get(_NHA_GROUP, b"")))
    return u32(attrs.get(_NHA_OIF)), members


def main_lookup(family: int) -> TableLookup:
    """Return the rule that describes a kernel without policy routing."""
    return TableLookup(
        rule=RoutingRule(version=IP_VERSIONS[family], priority=_MAIN_RULE_PRIORITY, table=TABLE_MAIN)
    )


def decode_rules(bodies: Iterable[bytes]) -> Iterator[TableLookup]:
    """Decode one family's rules that can select a default route, in the kernel's order.

    A rule that a `goto` jumps over is partial: some packets never reach it.
    """
    skipped_until = 0
    for body in bodies:
        family, _to_length, from_length, tos, table, action, flags = _FIB_RULE_HDR.unpack_from(body)
        attrs = attributes(body, _FIB_RULE_HDR.size)
        if action == _FR_ACT_GOTO:
            skipped_until = max(skipped_until, u32(attrs.get(_FRA_GOTO)))
        table = u32(attrs.get(_FRA_TABLE)) or table
        suppressed = (
            u32(attrs[_FRA_SUPPRESS_PREFIXLEN]) if _FRA_SUPPRESS_PREFIXLEN in attrs else _NOT_SUPPRESSED
        )
        is_lookup = action == _FR_ACT_TO_TBL and table not in {_TABLE_L3MDEV, _TABLE_LOCAL}
        if not is_lookup or family not in IP_VERSIONS or suppressed not in {0, _NOT_SUPPRESSED}:
            continue
        priority = u32(attrs.get(_FRA_PRIORITY))
        source = attrs.get(_FRA_SRC)
        has_oif = _FRA_OIFNAME in attrs
        has_other_selector = bool(tos) or has_oif or not _OTHER_SELECTORS.isdisjoint(attrs)
        rule = RoutingRule(
            version=IP_VERSIONS[family],
            priority=priority,
            table=table,
            source=ipaddress.ip_network((source, from_length), strict=False) if source else None,
            # `oif` matches only local sockets that are bound to a device, and their packets have iif lo.
            iif=text(attrs.get(_FRA_IIFNAME, b"")) or ("lo" if has_oif else ""),
            is_inverted=bool(flags & _FIB_RULE_INVERT),
            is_partial=has_other_selector or priority < skipped_until,
        )
        yield TableLookup(rule=rule, needs_split_default=suppressed == 0)


def _live_hops(multipath: bytes) -> Iterator[int]:
    offset = 0
    while offset + _RTNEXTHOP.size <= len(multipath):
        length, flags, _weight, index = _RTNEXTHOP.unpack_from(multipath, offset)
        if not flags & _RTNH_F_DEAD:
            yield index
        offset += max((length + 3) & ~3, _RTNEXTHOP.size)
