"""Requests for links, and the decoders of links and addresses. No I/O.

Attribute numbers are from include/uapi/linux/{if_link,if_addr}.h.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from pyroute2.netlink import rtnl
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg
from pyroute2.netlink.rtnl.ifstatsmsg import ifstatsmsg

from netqos.linux.netlink import Request, attribute, attributes, nested, text
from netqos.linux.network.link_kinds import POD_KINDS
from netqos.linux.network.topology import Device

IFF_UP: Final = 0x1
IFF_LOOPBACK: Final = 0x8
IFF_LOWER_UP: Final = 0x10000

IFINFOMSG: Final = struct.Struct("=BxHiII")
"""struct ifinfomsg: family, type, ifindex, flags, change."""

_IF_STATS_MSG_SIZE: Final = 12
_LINK_STATS64: Final = struct.Struct("=4Q")
_IFADDRMSG: Final = struct.Struct("=BBBBI")

_IFLA_ADDRESS = 1
_IFLA_IFNAME = 3
_IFLA_MTU = 4
_IFLA_LINK = 5
_IFLA_MASTER = 10
_IFLA_TXQLEN = 13
_IFLA_LINKINFO = 18
_IFLA_IFALIAS = 20
_IFLA_LINK_NETNSID = 37
_IFLA_XDP = 43
_IFLA_INFO_KIND = 1
_IFLA_INFO_DATA = 2
_IFLA_INFO_SLAVE_KIND = 4
_IFLA_STATS64 = 23
_IFLA_TARGET_NETNSID = 46
_IFLA_VXLAN_LINK = 3
_IFLA_BR_NF_CALL: Final = {4: 36, 6: 37}  # IFLA_BR_NF_CALL_IPTABLES and _IP6TABLES, by IP version
_IFLA_STATS_LINK_64 = 1
_SKIP_STATS: Final = ("IFLA_EXT_MASK", 8)  # RTEXT_FILTER_SKIP_STATS
_IFNAMSIZ: Final = 16
_IFLA_XDP_ATTACHED = 2
_IFLA_XDP_PROG_ID = 4
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IP_FAMILIES: Final = frozenset({socket.AF_INET, socket.AF_INET6})


LinkTraffic = tuple[tuple[int, int], tuple[int, int]]
"""The (bytes, packets) that a link has received, and the (bytes, packets) that it has sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A network device.

    `kind` is empty for hardware. `lower` and `master` are ifindexes and `xdp` is the id of the attached XDP program;
    each is 0 if there is none. If its peer or lower device is in another namespace, `peer_namespace` is that
    namespace's id and `peer` the ifindex there. `queue_length` is in packets. `filtered` lists the IP versions for
    which a bridge calls the netfilter hooks.
    """

    index: int
    name: str
    mtu: int
    flags: int = 0
    kind: str = ""
    slave_kind: str = ""
    master: int = 0
    lower: int = 0
    mac: str = ""
    xdp: int = 0
    peer_namespace: int | None = None
    peer: int = 0
    alias: str = ""
    queue_length: int = 0
    filtered: frozenset[int] = frozenset()

    @property
    def is_up(self) -> bool:
        """Whether the link is administratively up and has a carrier."""
        return self.flags & IFF_UP != 0 and self.flags & IFF_LOWER_UP != 0


@lru_cache(maxsize=64)
def get_link(index: int, name: str = "") -> Request:
    """Request one link without its statistics. If `index` is 0, look it up by its name or an alternative name."""
    key = "IFLA_IFNAME" if len(name.encode()) < _IFNAMSIZ else "IFLA_ALT_IFNAME"
    message = ifinfmsg()
    message.update(index=index, attrs=[_SKIP_STATS, (key, name)] if name else [_SKIP_STATS])
    return Request.of(rtnl.RTM_GETLINK, 0, message)


def get_peer(link: Link) -> Request:
    """Request a link's peer in another namespace, with its statistics."""
    namespace = struct.pack("=HHi", 8, _IFLA_TARGET_NETNSID, link.peer_namespace)
    return Request(rtnl.RTM_GETLINK, 0, IFINFOMSG.pack(0, 0, link.peer, 0, 0) + namespace)


def dump_links() -> Request:
    """Request all links without their statistics. `NetlinkSocket.dump` adds the flag."""
    return get_link(0)


@lru_cache(maxsize=4)
def dump_links_of(kind: str) -> Request:
    """Request the links of one kind. A kernel that does not know the kind replies with all links."""
    message = ifinfmsg()
    message.update(attrs=[_SKIP_STATS, ("IFLA_LINKINFO", nested(IFLA_INFO_KIND=kind))])
    return Request.of(rtnl.RTM_GETLINK, 0, message)


@lru_cache(maxsize=64)
def get_traffic(index: int) -> Request:
    """Request the 64-bit statistics of one link."""
    message = ifstatsmsg()
    message.update(ifindex=index, filter_mask=1 << (_IFLA_STATS_LINK_64 - 1))
    return Request.of(rtnl.RTM_GETSTATS, 0, message)


def dump_traffic() -> Request:
    """Request the 64-bit statistics of all links. `NetlinkSocket.dump` adds the flag."""
    return get_traffic(0)


def u32(value: bytes | None) -> int:
    """Decode a 32-bit attribute in host byte order. A missing attribute is 0."""
    return int(struct.unpack_from("=I", value)[0]) if value else 0


def link_index(body: bytes) -> int:
    """Return the ifindex of a link message, or of a reply with statistics, without decoding its attributes."""
    return int(IFINFOMSG.unpack_from(body)[2])


@lru_cache(maxsize=2048)  # every new pod causes a dump of all links
def decode_link(body: bytes) -> Link:
    """Decode an RTM_NEWLINK or RTM_DELLINK message."""
    _family, _type, index, flags, _change = IFINFOMSG.unpack_from(body)
    attrs = attributes(body, IFINFOMSG.size)
    info = attributes(attrs.get(_IFLA_LINKINFO, b""))
    kind = text(info.get(_IFLA_INFO_KIND, b""))
    lower = u32(attrs.get(_IFLA_LINK))
    if kind == "vxlan" and _IFLA_INFO_DATA in info:
        lower = u32(attributes(info[_IFLA_INFO_DATA]).get(_IFLA_VXLAN_LINK))
    # IFLA_LINK names the device itself if it has no lower device, and may be an ifindex of another namespace.
    has_lower = lower != index and _IFLA_LINK_NETNSID not in attrs
    return Link(
        index=index,
        name=attrs.get(_IFLA_IFNAME, b"").rstrip(b"\0").decode(errors="surrogateescape"),
        mtu=u32(attrs.get(_IFLA_MTU)),
        flags=flags,
        kind=kind,
        slave_kind=text(info.get(_IFLA_INFO_SLAVE_KIND, b"")),
        master=u32(attrs.get(_IFLA_MASTER)),
        lower=lower if has_lower else 0,
        mac=attrs.get(_IFLA_ADDRESS, b"").hex(":"),
        xdp=_xdp_program(attributes(attrs.get(_IFLA_XDP, b""))),
        peer_namespace=_namespace(attrs.get(_IFLA_LINK_NETNSID)),
        peer=lower if _IFLA_LINK_NETNSID in attrs else 0,
        alias=text(attrs.get(_IFLA_IFALIAS, b"")),
        queue_length=u32(attrs.get(_IFLA_TXQLEN)),
        filtered=_netfilter_versions(info) if kind == "bridge" else frozenset(),
    )


def decode_devices(bodies: Iterable[bytes], *, filtered: frozenset[int] = frozenset()) -> dict[int, Device]:
    """Decode links by ifindex. `filtered` lists the IP versions for which every bridge calls the netfilter hooks."""
    return {link.index: as_device(link, filtered=filtered) for link in map(decode_link, bodies)}


def as_device(link: Link, *, filtered: frozenset[int] = frozenset()) -> Device:
    """Keep the fields of a link that a backend's plan depends on."""
    return Device(
        name=text(link.name.encode(errors="surrogateescape")),  # findings must be valid UTF-8
        kind=link.kind,
        is_loopback=bool(link.flags & IFF_LOOPBACK),
        master=link.master,
        lower=link.lower,
        mtu=link.mtu,
        mac=link.mac,
        peer_namespace=link.peer_namespace if link.kind in POD_KINDS else None,
        filtered=link.filtered | filtered if link.kind == "bridge" else frozenset(),
    )


def decode_traffic(body: bytes) -> LinkTraffic:
    """Decode the reply to `get_traffic`."""
    stats = attribute(body, _IFLA_STATS_LINK_64, _IF_STATS_MSG_SIZE)
    rx_packets, tx_packets, rx_bytes, tx_bytes = _LINK_STATS64.unpack_from(stats)
    return (rx_bytes, rx_packets), (tx_bytes, tx_packets)


def decode_received_bytes(body: bytes) -> int:
    """Decode the reply to `get_peer`."""
    return int(_LINK_STATS64.unpack_from(attribute(body, _IFLA_STATS64, IFINFOMSG.size))[2])


def decode_address(body: bytes) -> str | None:
    """Return the local IP address of an RTM_NEWADDR message, never the peer of a point-to-point link."""
    family = _IFADDRMSG.unpack_from(body)[0]
    if family not in _IP_FAMILIES:
        return None
    attrs = attributes(body, _IFADDRMSG.size)
    raw = attrs.get(_IFA_LOCAL, attrs.get(_IFA_ADDRESS))
    return socket.inet_ntop(family, raw) if raw is not None else None


def _namespace(value: bytes | None) -> int | None:
    identity = int(struct.unpack("=i", value)[0]) if value else -1
    return identity if identity >= 0 else None


def _netfilter_versions(info: Mapping[int, bytes]) -> frozenset[int]:
    data = attributes(info.get(_IFLA_INFO_DATA, b""))
    return frozenset(version for version, kind in _IFLA_BR_NF_CALL.items() if any(data.get(kind, b"")))


def _xdp_program(xdp: Mapping[int, bytes]) -> int:
    # The kernel omits the id if programs are attached in several modes.
    return (u32(xdp.get(_IFLA_XDP_PROG_ID)) or 1) if any(xdp.get(_IFLA_XDP_ATTACHED, b"")) else 0
