"""Query the links, routes, rules and traffic-control objects of one network namespace.

pyroute2 encodes the requests; `links`, `routes` and `tc` decode the replies.
"""

from __future__ import annotations

import contextlib
import errno
import struct
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final, TypeVar

from pyroute2.netlink import nlmsg, rtnl
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg
from pyroute2.netlink.rtnl.fibmsg import fibmsg
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg

from netqos.errors import NetqosError, Unsupported
from netqos.linux.netlink import NetlinkSocket, Request, RequestFailed
from netqos.linux.network import links, routes
from netqos.linux.network.links import Link, LinkTraffic
from netqos.linux.network.routes import IP_VERSIONS, DefaultRoute, TableLookup
from netqos.linux.network.topology import Routes
from netqos.linux.traffic_control import qdiscs, tc, tc_requests

READ_ERRORS: Final = (NetqosError, OSError, ValueError, struct.error)
"""The errors of a query: the kernel rejected it, did not reply, or sent a reply that cannot be decoded."""

_RTM_GETNEXTHOP: Final = 106
_NFT_MSG_GETFLOWTABLE: Final = NFNL_SUBSYS_NFTABLES << 8 | 23

_T = TypeVar("_T")


class _NexthopMessage(nlmsg):  # type: ignore[misc]  # pyroute2 has no types
    """struct nhmsg, for which pyroute2 has no class."""

    fields = (("family", "B"), ("scope", "B"), ("protocol", "B"), ("reserved", "B"), ("flags", "I"))
    nla_map = (("NHA_UNSPEC", "none"), ("NHA_ID", "uint32"))


class NetworkReader:
    """Reads the network namespace in which it was created. Queries raise one of `READ_ERRORS`."""

    def __init__(self) -> None:
        """Open the sockets. Raises OSError if this process may not use rtnetlink."""
        try:
            self._route = NetlinkSocket.route()
        except Unsupported as error:
            raise OSError(getattr(error.__cause__, "errno", None), error.message) from error
        self._netfilter: NetlinkSocket | None = None
        with contextlib.suppress(Unsupported):
            self._netfilter = NetlinkSocket.netfilter()

    def close(self) -> None:
        """Close the sockets."""
        self._route.close()
        if self._netfilter is not None:
            self._netfilter.close()

    async def links(self) -> dict[int, Link]:
        """Return all links by ifindex."""
        dumped_links = await self._dump(links.dump_links(), links.decode_link)
        return {link.index: link for link in dumped_links}

    async def link(self, name: str) -> Link | None:
        """Look up a link by its name or one of its alternative names."""
        reply = await self._route.find(links.get_link(0, name), errno.ENODEV, errno.EINVAL, errno.ERANGE)
        return links.decode_link(reply.body) if reply is not None else None

    async def traffic(self, devices: Iterable[int] | None = None) -> dict[int, LinkTraffic]:
        """Return the counters of these links, or of all, by ifindex. A link that does not exist is left out."""
        if devices is None:
            replies = await self._route.dump(links.dump_traffic())
        else:
            optional_replies = [
                await self._route.find(links.get_traffic(ifindex), errno.ENODEV) for ifindex in devices
            ]
            replies = [reply for reply in optional_replies if reply is not None]
        return {links.link_index(reply.body): links.decode_traffic(reply.body) for reply in replies}

    async def peer_received_bytes(self, link: Link) -> int:
        """Return the bytes that a link's peer in another namespace has received."""
        reply = await self._route.get(links.get_peer(link))
        return links.decode_received_bytes(reply.body)

    async def addresses(self) -> frozenset[str]:
        """Return all local IP addresses, in canonical form."""
        return frozenset(await self._dump(_request(rtnl.RTM_GETADDR, ifaddrmsg), links.decode_address))

    async def default_routes(self) -> list[DefaultRoute]:
        """Return the /0 and /1 routes of all tables in the kernel's order, with nexthop objects resolved."""
        resolved_routes = [
            route if route.devices else replace(route, devices=await self._nexthop_devices(route.nexthop))
            for route in await self._routes(routes.decode_default_route)
        ]
        return [route for route in resolved_routes if route.devices]

    async def main_routes(self) -> Routes:
        """Return the unicast routes of the main table."""
        return Routes.of(await self._routes(routes.decode_route))

    async def rules(self) -> list[TableLookup]:
        """Return the routing rules of both families that can select a default route."""
        lookups: list[TableLookup] = []
        for family in IP_VERSIONS:
            try:
                replies = await self._route.dump(_request(rtnl.RTM_GETRULE, fibmsg, family=family))
            except RequestFailed as error:
                if error.refused.code not in {errno.EAFNOSUPPORT, errno.EOPNOTSUPP}:
                    raise
                lookups.append(routes.main_lookup(family))
            else:
                lookups += routes.decode_rules(reply.body for reply in replies)
        return lookups

    async def qdiscs(self, *, skip_leaves_of: frozenset[int]) -> list[tc.Qdisc]:
        """Return the qdiscs of all devices, except those in the leaves of trees with the given majors."""
        replies = await self._route.dump(qdiscs.dump_qdiscs())
        bodies = tc.without_leaf_qdiscs((reply.body for reply in replies), skip_leaves_of)
        return _decoded(bodies, tc.decode_qdisc)

    async def class_rates(self, device: int) -> dict[int, tuple[int, float]]:
        """Map each classid of a device to its HTB rate in bits per second and its burst in seconds."""
        return dict(await self._dump(tc_requests.dump_classes(device), tc.decode_class))

    async def filters(self, device: int, hook: str) -> list[tc.Filter]:
        """Return the filters on a device's `ingress` or `egress` hook."""
        dumped_filters = await self._dump(tc_requests.dump_filters(device, tc.HOOKS[hook]), tc.decode_filter)
        return [entry for entry in tc.without_counting(dumped_filters) if entry.sees_packets]

    async def flowtables(self) -> list[tc.Flowtable]:
        """Return all flowtables, or none if the kernel lacks nftables or this process may not use it."""
        if self._netfilter is None:
            return []
        try:
            replies = await self._netfilter.dump(_request(_NFT_MSG_GETFLOWTABLE, nfgen_msg))
        except RequestFailed:
            return []
        return [tc.decode_flowtable(reply.body) for reply in replies]

    async def _routes(self, decode: Callable[[bytes], _T | None]) -> list[_T]:
        decoded_routes: list[_T] = []
        for family in IP_VERSIONS:
            replies = await self._route.dump(routes.dump_routes(family))
            # A kernel without IPv6 answers that family's request with the routes of all other families.
            decoded_routes += _decoded((reply.body for reply in replies if reply.body[0] == family), decode)
        return decoded_routes

    async def _nexthop_devices(self, nexthop: int) -> tuple[int, ...]:
        """Return the devices of a nexthop object or group. The kernel does not allow nested groups."""
        reply = await self._route.get(_request(_RTM_GETNEXTHOP, _NexthopMessage, ("NHA_ID", nexthop)))
        device, members = routes.decode_nexthop(reply.body)
        devices = [device] if device else []
        for member in members:
            devices += await self._nexthop_devices(member)
        return tuple(devices)

    async def _dump(self, request: Request, decode: Callable[[bytes], _T | None]) -> list[_T]:
        return _decoded((reply.body for reply in await self._route.dump(request)), decode)


def _decoded(bodies: Iterable[bytes], decode: Callable[[bytes], _T | None]) -> list[_T]:
    return [value for value in map(decode, bodies) if value is not None]


def _request(kind: int, message_class: type[nlmsg], *attrs: tuple[str, object], **fields: int) -> Request:
    message = message_class()
    message.update(fields, attrs=list(attrs))
    return Request.of(kind, 0, message)
