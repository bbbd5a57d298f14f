"""Rtnetlink messages of links, default routes and addresses, as values. Pure: bytes in, values out.

Numbers are from include/uapi/linux/{netlink,rtnetlink,if_link,if_addr,nexthop}.h. Only what the host facts need is
decoded: a dump of thousands of routes is passed over at the prefix length of each.

The kernel's answers about links, routes and addresses of the network namespace in which the sockets were made.

The kernel answers a request within the call, so nothing here waits on anybody else. Raw netlink and not a library,
by cost: these facts are asked for once a second for ever (docs/decisions tells the figures).

Netlink encoding of policy routing rules (`ip rule`), from include/uapi/linux/fib_rules.h. Pure.
"""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import itertools
import os
import socket
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from netqos.linux import monitor
from netqos.model.routing import RoutingRule

NLMSG_ERROR, NLMSG_DONE, NLMSG_OVERRUN = 2, 3, 4
RTM_NEWLINK, RTM_DELLINK, RTM_GETLINK = 16, 17, 18
RTM_NEWADDR, RTM_DELADDR, RTM_GETADDR = 20, 21, 22
RTM_NEWROUTE, RTM_DELROUTE, RTM_GETROUTE = 24, 25, 26
RTM_NEWNEIGH = 28
RTM_NEWNEXTHOP, RTM_DELNEXTHOP, RTM_GETNEXTHOP = 104, 105, 106
NLM_F_REQUEST, NLM_F_DUMP, NLM_F_DUMP_INTR = 0x1, 0x300, 0x10
NLM_F_ACK, NLM_F_CREATE = 0x4, 0x400

IFF_UP, IFF_LOOPBACK, IFF_LOWER_UP = 0x1, 0x8, 0x10000
TABLE_MAIN = 254

_RTN_UNICAST = 1
_SCOPE_LINK = 253  # RT_SCOPE_LINK
_RTNH_F_DEAD = 1
_IFLA_VXLAN_LINK = 3
_NESTED = 0x8000
_HEADER = struct.Struct("=IHHII")
_ATTRIBUTE = struct.Struct("=HH")
_LINK = struct.Struct("=BxHiII")
_ROUTE = struct.Struct("=BBBBBBBBI")
_HOP = struct.Struct("=HBBi")
_ADDRESS = struct.Struct("=BBBBI")
_PREFIX_AT, _SCOPE_AT = 1, 3  # in struct rtmsg, in struct ifaddrmsg
_U32 = struct.Struct("=I")
_NEIGHBOUR = struct.Struct("=BxxxiHBB")
_NTF_USE = 1
_NEXTHOP = struct.Struct("=BBBBI")
_GROUP_ENTRY = struct.Struct("=IBBH")

Attributes = dict[int, memoryview]

IDLE_TALK: tuple[monitor.Rule, ...] = (
    *((monitor.is_type(one), monitor.byte_is_not(_PREFIX_AT, 0)) for one in (RTM_NEWROUTE, RTM_DELROUTE)),
    *(
        (
            monitor.is_type(one),
            monitor.byte_is(0, socket.AF_INET6),
            monitor.byte_is(_SCOPE_AT, _SCOPE_LINK),
        )
        for one in (RTM_NEWADDR, RTM_DELADDR)
    ),
)
"""Events that tell nothing: of routes other than default ones, and of the addresses that every link makes for itself
(fe80::), by which nobody is known.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """One link. `kind` is empty for hardware; `lower` is the link that it stands on, `master` the one it belongs to,
    both by index, 0 without. `mac` is empty where there is none.
    """

    index: int
    name: str
    mtu: int
    flags: int
    kind: str = ""
    slave_kind: str = ""
    master: int = 0
    lower: int = 0
    mac: str = ""

    @property
    def is_up(self) -> bool:
        """Switched on, and with a carrier."""
        return self.flags & IFF_UP != 0 and self.flags & IFF_LOWER_UP != 0


@dataclass(frozen=True, slots=True, kw_only=True)
class DefaultRoute:
    """A default route; several devices where it is multipath.

    `nexthop` is the id of a nexthop object where the kernel names only that (net.ipv4.nexthop_compat_mode=0).
    """

    family: int
    metric: int
    devices: tuple[int, ...]
    nexthop: int = 0


def request(kind: int, flags: int, payload: bytes, *, sequence: int) -> bytes:
    """One whole message."""
    return _HEADER.pack(_HEADER.size + len(payload), kind, flags | NLM_F_REQUEST, sequence, 0) + payload


def link_request(*, index: int = 0, name: str = "", master: int = 0) -> bytes:
    """The payload that asks for one link, or (in a dump) for the members of a master; without counters."""
    payload = _LINK.pack(socket.AF_UNSPEC, 0, index, 0, 0)
    payload += _attribute(29, _U32.pack(8))  # IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS
    if name:
        payload += _attribute(
            3 if len(name.encode()) < 16 else 53, name.encode() + b"\0"
        )  # IFLA_(ALT_)IFNAME
    if master:
        payload += _attribute(10, _U32.pack(master))
    return payload


def route_request(family: int, table: int = TABLE_MAIN) -> bytes:
    """Build the payload that lists one routing table of one family."""
    return _ROUTE.pack(family, 0, 0, 0, 0, 0, 0, 0, 0) + _attribute(15, _U32.pack(table))  # RTA_TABLE


def route_to_request(address: str) -> bytes:
    """The payload that asks by which route packets to one address leave."""
    family, raw = packed(address)
    return _ROUTE.pack(family, 8 * len(raw), 0, 0, 0, 0, 0, 0, 0) + _attribute(1, raw)  # RTA_DST


def resolve_request(address: str, device: int) -> bytes:
    """The payload that has the kernel find out who has an address on a device's link, as a packet to it would."""
    family, raw = packed(address)
    return _NEIGHBOUR.pack(family, device, 0, _NTF_USE, 0) + _attribute(1, raw)  # NDA_DST


def address_request() -> bytes:
    """The payload that asks for all addresses."""
    return _ADDRESS.pack(socket.AF_UNSPEC, 0, 0, 0, 0)


def nexthop_request(identity: int) -> bytes:
    """The payload that asks for one nexthop object."""
    return _NEXTHOP.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + _attribute(1, _U32.pack(identity))


def messages(data: bytes) -> Iterator[tuple[int, int, int, memoryview]]:
    """(type, flags, sequence, payload) of each message in what one read returned; a cut one ends it."""
    view, offset = memoryview(data), 0
    while offset + _HEADER.size <= len(view):
        length, kind, flags, sequence, _port = _HEADER.unpack_from(view, offset)
        if length < _HEADER.size or offset + length > len(view):
            return
        yield kind, flags, sequence, view[offset + _HEADER.size : offset + length]
        offset += (length + 3) & ~3


def error_code(payload: memoryview) -> int:
    """The errno of an NLMSG_ERROR or NLMSG_DONE, 0 for none."""
    return -int(struct.unpack_from("=i", payload)[0]) if len(payload) >= 4 else 0


def link_index(payload: memoryview) -> int:
    """The index of the link that an RTM_NEWLINK or RTM_DELLINK is about; cheap, for event streams."""
    return int(_LINK.unpack_from(payload)[2])


def decode_link(payload: memoryview) -> Link:
    """The link of an RTM_NEWLINK or RTM_DELLINK."""
    _family, _type, index, flags, _change = _LINK.unpack_from(payload)
    found = decode_attributes(payload[_LINK.size :])
    info = decode_attributes(found[18]) if 18 in found else {}
    is_elsewhere = 37 in found  # IFLA_LINK_NETNSID: the index in IFLA_LINK is one of another namespace
    return Link(
        index=index,
        name=text(found.get(3)),
        mtu=number(found.get(4)),
        flags=flags,
        kind=text(info.get(1)),
        slave_kind=text(info.get(4)),
        master=number(found.get(10)),
        lower=0 if is_elsewhere else _lower(index, found, info),
        mac=bytes(found.get(1, b"")).hex(":"),
    )


def _lower(index: int, found: Attributes, info: Attributes) -> int:
    """By IFLA_LINK, which names the device itself where there is none; a VXLAN says it among its own options."""
    lower = number(found.get(5))
    if text(info.get(1)) == "vxlan" and 2 in info:
        lower = number(decode_attributes(info[2]).get(_IFLA_VXLAN_LINK))
    return 0 if lower == index else lower


def is_default_route(payload: memoryview) -> bool:
    """Whether a route message can be about the default route; cheap, for dumps."""
    return len(payload) >= _ROUTE.size and payload[1] == 0


def decode_default_route(payload: memoryview, table: int = TABLE_MAIN) -> DefaultRoute | None:
    """Decode a default route of a table; None for every other route, and for one that is dead or leads nowhere."""
    family, dst_len, _src, tos, short_table, _protocol, _scope, kind, flags = _ROUTE.unpack_from(payload)
    if dst_len or tos or kind != _RTN_UNICAST or flags & _RTNH_F_DEAD:
        return None
    found = decode_attributes(payload[_ROUTE.size :])
    if (number(found[15]) if 15 in found else short_table) != table:  # RTA_TABLE
        return None
    devices = tuple(_hops(found[9])) if 9 in found else ()
    if 4 in found:
        devices = (number(found[4]),)
    route = DefaultRoute(
        family=family, metric=number(found.get(6)), devices=devices, nexthop=number(found.get(30))
    )
    return route if devices or route.nexthop else None


def decode_host_route(payload: memoryview) -> dict[str, int]:
    """The address and the device of a route that leads to that address alone; empty for any other."""
    family, dst_len, *_rest = _ROUTE.unpack_from(payload)
    if (family, dst_len) not in {(socket.AF_INET, 32), (socket.AF_INET6, 128)}:
        return {}
    found = decode_attributes(payload[_ROUTE.size :])
    if 1 not in found or 4 not in found:  # RTA_DST, RTA_OIF
        return {}
    return {socket.inet_ntop(family, found[1]): number(found[4])}


def decode_link_of_route(payload: memoryview) -> int:
    """The device on whose link a route's target is, 0 where a gateway comes before it."""
    found = decode_attributes(payload[_ROUTE.size :])
    return 0 if 5 in found or 4 not in found else number(found[4])  # RTA_GATEWAY, RTA_OIF


def packed(address: str) -> tuple[socket.AddressFamily, bytes]:
    """An address as messages have it, with its family; ValueError for what is none."""
    one = ipaddress.ip_address(address)
    return (socket.AF_INET if one.version == 4 else socket.AF_INET6), one.packed


def decode_address(payload: memoryview) -> str | None:
    """The node's own address of an RTM_NEWADDR (not the far end of a point-to-point link)."""
    family = payload[0]
    if family not in {socket.AF_INET, socket.AF_INET6}:
        return None
    found = decode_attributes(payload[_ADDRESS.size :])
    raw = found.get(2, found.get(1))  # IFA_LOCAL, IFA_ADDRESS
    return socket.inet_ntop(family, raw) if raw is not None else None


def decode_nexthop(payload: memoryview) -> tuple[int, tuple[int, ...]]:
    """(device, members of a group by id) of an RTM_NEWNEXTHOP; device 0 where it has none."""
    found = decode_attributes(payload[_NEXTHOP.size :])
    if found.get(4) is not None:  # NHA_BLACKHOLE
        return 0, ()
    group = found.get(2, memoryview(b""))
    members = tuple(entry[0] for entry in _GROUP_ENTRY.iter_unpack(group))
    return number(found.get(5)), members


def _hops(data: memoryview) -> Iterator[int]:
    offset = 0
    while offset + _HOP.size <= len(data):
        length, flags, _weight, index = _HOP.unpack_from(data, offset)
        if not flags & _RTNH_F_DEAD:
            yield index
        offset += max((length + 3) & ~3, _HOP.size)


def decode_attributes(data: memoryview) -> Attributes:
    """The attributes of a message or of a nested attribute; of several with one type the last."""
    found: Attributes = {}
    offset = 0
    while offset + _ATTRIBUTE.size <= len(data):
        length, kind = _ATTRIBUTE.unpack_from(data, offset)
        if length < _ATTRIBUTE.size:
            break
        found[kind & ~_NESTED] = data[offset + _ATTRIBUTE.size : offset + length]
        offset += (length + 3) & ~3
    return found


def _attribute(kind: int, value: bytes) -> bytes:
    padding = b"\0" * (-len(value) % 4)
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + padding


def number(value: memoryview | None) -> int:
    """A 32-bit number in the host's order, 0 where there is none."""
    return int(_U32.unpack_from(value)[0]) if value is not None and len(value) >= 4 else 0


def text(value: memoryview | None) -> str:
    """A string up to its NUL, empty where there is none."""
    return bytes(value).split(b"\0", 1)[0].decode("utf-8", "surrogateescape") if value is not None else ""


RTM_GETRULE = 34
VERSIONS: dict[int, int] = {socket.AF_INET: 4, socket.AF_INET6: 6}

_RULEWIRE_HEADER = struct.Struct("=BBBBBxxBI")
_TO_TABLE, _GOTO = 1, 2
_INVERT = 2
_SOURCE, _IIF, _TARGET, _PRIORITY, _SUPPRESS_PREFIX, _TABLE, _OIF = 2, 3, 4, 6, 14, 15, 17
_OTHER_SELECTORS = frozenset({1, 10, 12, 13, 16, 20, 22, 23, 24, 25, 26})
"""Destination, fwmark, tunnel id, interface group, fwmask, uid, protocol, ports, DSCP and flow label."""

_NOT_SUPPRESSED = 0xFFFFFFFF
_TABLE_LOCAL = 255
_MAIN_PRIORITY = 32766


def rules_request(family: int) -> bytes:
    """Build the payload that lists the rules of one family."""
    return _RULEWIRE_HEADER.pack(family, 0, 0, 0, 0, 0, 0)


def main_rule(family: int) -> RoutingRule:
    """Build the rule that describes a kernel without policy routing."""
    return RoutingRule(version=VERSIONS[family], priority=_MAIN_PRIORITY, table=TABLE_MAIN)


def decode_rules(payloads: Iterable[memoryview]) -> list[RoutingRule]:
    """Decode the rules of one family that can select a default route, in the kernel's order.

    A rule that a `goto` jumps over is partial: some packets never reach it.
    """
    rules = []
    skipped_until = 0
    for payload in payloads:
        family, *_lengths, action, _flags = _RULEWIRE_HEADER.unpack_from(payload)
        found = decode_attributes(payload[_RULEWIRE_HEADER.size :])
        if action == _GOTO:
            skipped_until = max(skipped_until, number(found.get(_TARGET)))
        elif action == _TO_TABLE and family in VERSIONS and (rule := _decode(payload, found)) is not None:
            rules.append(replace(rule, is_partial=True) if rule.priority < skipped_until else rule)
    return rules


def _decode(payload: memoryview, found: Attributes) -> RoutingRule | None:
    family, _to_length, from_length, tos, table, _action, flags = _RULEWIRE_HEADER.unpack_from(payload)
    table = number(found.get(_TABLE)) or table
    hides_default = _SUPPRESS_PREFIX in found and number(found[_SUPPRESS_PREFIX]) != _NOT_SUPPRESSED
    if table in {0, _TABLE_LOCAL} or hides_default:  # 0: the table of a VRF (l3mdev)
        return None
    source = (bytes(found[_SOURCE]), from_length) if _SOURCE in found else None
    return RoutingRule(
        version=VERSIONS[family],
        priority=number(found.get(_PRIORITY)),
        table=table,
        source=ipaddress.ip_network(source, strict=False) if source is not None else None,
        # `oif` matches only local sockets that are bound to a device, and their packets have iif lo.
        iif=text(found.get(_IIF)) or ("lo" if _OIF in found else ""),
        is_inverted=bool(flags & _INVERT),
        is_partial=bool(tos) or _OIF in found or not _OTHER_SELECTORS.isdisjoint(found),
    )


_SOL_NETLINK = 270
_NETLINK_GET_STRICT_CHK = 12
_READ_BYTES = 65536
_EVENT_BUFFER_BYTES = 2**20
_ATTEMPTS = 3
_DEADLINE_S = 2.0
_MOST_EVENTS = 4096

# RTNLGRP_*: link 1, IPv4 address 5, IPv4 route 7, IPv4 rule 8, IPv6 address 9, IPv6 route 11, IPv6 rule 19,
# nexthop 32.
_GROUPS = sum(1 << (group - 1) for group in (1, 5, 7, 8, 9, 11, 19, 32))
_FAMILIES = (socket.AF_INET, socket.AF_INET6)


class Interrupted(OSError):
    """What was listed changed meanwhile, several times in a row."""


class Requests:
    """Asks one question at a time."""

    def __init__(self, protocol: int = socket.NETLINK_ROUTE) -> None:
        """Open the socket; OSError where this process may open none."""
        self._socket = _open(protocol=protocol)
        self._socket.settimeout(_DEADLINE_S)
        # Since 4.20 the kernel lists only what was asked for; an older one lists all, and we pass over the rest.
        with contextlib.suppress(OSError):
            self._socket.setsockopt(_SOL_NETLINK, _NETLINK_GET_STRICT_CHK, 1)
        self._sequence = itertools.count(1)

    def fileno(self) -> int:
        """A socket of the namespace, for questions of another kind."""
        return self._socket.fileno()

    def link(self, *, index: int = 0, name: str = "") -> Link | None:
        """One link by its index or one of its names, None when there is none."""
        try:
            (payload,) = self._ask(RTM_GETLINK, 0, link_request(index=index, name=name))
        except OSError as problem:
            if problem.errno in {errno.ENODEV, errno.EINVAL, errno.ERANGE}:
                return None
            raise
        return decode_link(payload)

    def members(self, master: int) -> tuple[Link, ...]:
        """The links that belong to a bond, team or bridge."""
        found = self._dump(RTM_GETLINK, link_request(master=master))
        links = [decode_link(payload) for payload in found]
        return tuple(link for link in links if link.master == master)

    def default_routes(self, table: int = TABLE_MAIN) -> tuple[DefaultRoute, ...]:
        """List a table's default routes of both families, in the kernel's order."""
        found: list[memoryview] = []
        for family in _FAMILIES:
            with contextlib.suppress(FileNotFoundError):  # a rule may name a table that has no route yet
                found += self._dump(RTM_GETROUTE, route_request(family, table))
        routes = (decode_default_route(one, table) for one in found if is_default_route(one))
        # A kernel without IPv6 answers that request with the routes of all other families.
        return tuple(dict.fromkeys(one for one in routes if one is not None and one.family in _FAMILIES))

    def rules(self) -> tuple[RoutingRule, ...]:
        """List the routing rules of both families that can select a default route."""
        found: list[RoutingRule] = []
        for family in _FAMILIES:
            try:
                payloads = self._dump(RTM_GETRULE, rules_request(family))
            except OSError as problem:
                if problem.errno not in {errno.EAFNOSUPPORT, errno.EOPNOTSUPP}:
                    raise
                found.append(main_rule(family))
            else:
                found += decode_rules(payloads)
        return tuple(found)

    def nexthop_devices(self, identity: int, *, depth: int = 2) -> tuple[int, ...]:
        """The devices of a nexthop object, through groups."""
        (payload,) = self._ask(RTM_GETNEXTHOP, 0, nexthop_request(identity))
        device, members = decode_nexthop(payload)
        deeper = (self.nexthop_devices(one, depth=depth - 1) for one in members) if depth else ()
        return ((device,) if device else ()) + tuple(itertools.chain.from_iterable(deeper))

    def nics(self) -> tuple[Link, ...]:
        """The links that have no kind: hardware, and the loopback device."""
        return tuple(link for link in self.all_links() if not link.kind)

    def all_links(self) -> tuple[Link, ...]:
        """List every link."""
        return tuple(map(decode_link, self.links()))

    def links(self) -> list[memoryview]:
        """The raw messages of all links."""
        return self._dump(RTM_GETLINK, link_request())

    def host_routes(self) -> dict[str, int]:
        """The device by address, of every route of the main table that leads to one address alone."""
        found: dict[str, int] = {}
        for family in (socket.AF_INET, socket.AF_INET6):
            for payload in self._dump(RTM_GETROUTE, route_request(family)):
                found.update(decode_host_route(payload))
        return found

    def resolve(self, address: str) -> None:
        """Have the kernel ask on the link who has an address, unless a gateway comes before it; waits for no answer."""
        (payload,) = self._ask(RTM_GETROUTE, 0, route_to_request(address))
        device = decode_link_of_route(payload)
        if device:
            flags = NLM_F_CREATE | NLM_F_ACK
            tuple(self._ask(RTM_NEWNEIGH, flags, resolve_request(address, device)))

    def dump(self, kind: int, payload: bytes) -> list[memoryview]:
        """The payloads of the answers to a dump request of any kind; OSError where it is refused."""
        return self._dump(kind, payload)

    def addresses(self) -> frozenset[str]:
        """Every address of this namespace, in its usual spelling."""
        found = map(decode_address, self._dump(RTM_GETADDR, address_request()))
        return frozenset(address for address in found if address is not None)

    def close(self) -> None:
        """Release the socket."""
        self._socket.close()

    def _dump(self, kind: int, payload: bytes) -> list[memoryview]:
        for _ in range(_ATTEMPTS):
            with contextlib.suppress(Interrupted):
                return list(self._ask(kind, NLM_F_DUMP, payload))
        raise Interrupted(errno.EINTR, "the list changed while it was read")

    def _ask(self, kind: int, flags: int, payload: bytes) -> Iterator[memoryview]:
        """The answer's payloads. An answer that is left unread is known by its sequence and passed over later."""
        sequence = next(self._sequence)
        self._socket.send(request(kind, flags, payload, sequence=sequence))
        was_interrupted = False
        while True:
            for met, met_flags, met_sequence, answer in messages(self._socket.recv(_READ_BYTES)):
                if met_sequence != sequence:
                    continue
                was_interrupted |= bool(met_flags & NLM_F_DUMP_INTR)
                if met in {NLMSG_DONE, NLMSG_ERROR}:
                    if code := error_code(answer):
                        raise OSError(code, os.strerror(code))
                    if was_interrupted:
                        raise Interrupted(errno.EINTR, "the list changed while it was read")
                    return
                yield answer
                if not flags:
                    return


class Events:
    """What changed, as hints, without `rtwire.IDLE_TALK`; when hints were lost it says so, and all is looked at."""

    def __init__(self) -> None:
        """Subscribe; OSError where this process may open no socket."""
        self._socket = _open(_GROUPS)
        self._socket.setblocking(False)  # noqa: FBT003 - the standard library's signature
        with contextlib.suppress(OSError):
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _EVENT_BUFFER_BYTES)
        with contextlib.suppress(OSError):  # all of it is heard then, and leads to looks that find nothing
            monitor.attach(self._socket, IDLE_TALK)

    def fileno(self) -> int:
        """Readable when something has happened."""
        return self._socket.fileno()

    def take(self) -> Iterator[tuple[int, memoryview]]:
        """(type, payload) of each event since the last call; NLMSG_OVERRUN where some were lost. Never waits."""
        for _ in range(_MOST_EVENTS):
            try:
                data = self._socket.recv(_READ_BYTES)
            except BlockingIOError:
                return
            except OSError as problem:
                if problem.errno != errno.ENOBUFS:
                    raise
                yield NLMSG_OVERRUN, memoryview(b"")
                continue
            for kind, _flags, _sequence, payload in messages(data):
                yield kind, payload
        yield NLMSG_OVERRUN, memoryview(b"")

    def close(self) -> None:
        """Release the socket."""
        self._socket.close()


def _open(groups: int = 0, *, protocol: int = socket.NETLINK_ROUTE) -> socket.socket:
    made = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, protocol)
    try:
        made.bind((0, groups))
    except OSError:
        made.close()
        raise
    return made
