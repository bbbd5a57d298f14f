"""Read the addresses in the namespaces behind the pods' devices, without entering them."""

from __future__ import annotations

import ipaddress
import struct
from collections.abc import Callable, Mapping
from typing import Final

from pyroute2.netlink import rtnl

from netqos.linux.netlink import NetlinkSocket, Request
from netqos.linux.network.links import IFINFOMSG, decode_address, decode_link
from netqos.linux.reader import READ_ERRORS

MAX_AGE_S: Final = 60.0
"""A change in another namespace causes no event here. Each read is one dump, and a pod rarely changes its address."""

_IFA_TARGET_NETNSID: Final = 10  # include/uapi/linux/if_addr.h
_IFLA_TARGET_NETNSID: Final = 46  # include/uapi/linux/if_link.h
_IFADDRMSG_BYTES: Final = 8


class PeerAddresses:
    """Caches the addresses behind each device, once there are any."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the calling thread's network namespace."""
        self._monotonic = monotonic
        self._route = NetlinkSocket.strict_route()
        self._known: dict[tuple[int, int], tuple[float, frozenset[str]]] = {}

    def close(self) -> None:
        """Close the socket."""
        self._route.close()

    async def read(self, namespace_ids: Mapping[int, int]) -> dict[int, frozenset[str]]:
        """Return the addresses by ifindex, given the id of each device's peer namespace."""
        now_s, known = self._monotonic(), {}
        for key in namespace_ids.items():
            read_s, addresses = self._known.get(key, (now_s, frozenset()))
            is_current = addresses and now_s - read_s < MAX_AGE_S
            known[key] = (read_s, addresses) if is_current else (now_s, await self.addresses(key[1]))
        self._known = known
        return {ifindex: addresses for (ifindex, _id), (_read_s, addresses) in known.items()}

    async def link_kinds(self, namespace_id: int) -> frozenset[str]:
        """Return the kinds of a namespace's devices."""
        body = bytes(IFINFOMSG.size) + struct.pack("=HHi", 8, _IFLA_TARGET_NETNSID, namespace_id)
        try:
            replies = await self._route.dump(Request(rtnl.RTM_GETLINK, 0, body))
        except READ_ERRORS:  # the namespace is gone
            return frozenset()
        return frozenset(decode_link(reply.body).kind for reply in replies)

    async def addresses(self, namespace_id: int) -> frozenset[str]:
        """Return a namespace's addresses, except those that it has before the CNI has configured it."""
        body = bytes(_IFADDRMSG_BYTES) + struct.pack("=HHi", 8, _IFA_TARGET_NETNSID, namespace_id)
        try:
            replies = await self._route.dump(Request(rtnl.RTM_GETADDR, 0, body))
        except READ_ERRORS:  # the namespace is gone
            return frozenset()
        found = (ipaddress.ip_address(text) for one in replies if (text := decode_address(one.body)))
        return frozenset(
            str(one) for one in found if not one.is_loopback and not (one.version == 6 and one.is_link_local)
        )
