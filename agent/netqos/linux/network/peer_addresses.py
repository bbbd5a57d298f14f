"""Read the addresses in the namespaces behind the pods' devices, without entering them.

A pod is known by its IP addresses, but they are not on its host-side device. They are on that device's peer, in the
pod's network namespace. Where no host route says which device leads to a pod, as on a bridge, the addresses in the
peer's namespace do.

The kernel gives that namespace a *namespace id*, which `ip link` shows as `link-netnsid`. A netlink dump can name such
an id as its target, and then lists that namespace's addresses or devices instead of the caller's.

Example: ifindex 12 has its peer in namespace 3, so the caller passes `{12: 3}` to `read`. At 0 s the namespace has
only 127.0.0.1 and a link-local IPv6 address, so device 12 gets an empty set. The CNI then adds 10.88.0.5. An empty set
is never reused, so a call at 1 s dumps again and returns that address. Calls before 61 s return it without a dump.
"""

from __future__ import annotations

import ipaddress
import struct
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from pyroute2.netlink import rtnl

from netqos.linux.netlink import Message, NetlinkSocket, Request
from netqos.linux.network.links import IFINFOMSG, decode_address, decode_link
from netqos.linux.reader import READ_ERRORS

MAX_AGE_S: Final = 60.0
"""A change in another namespace causes no event here. Each read is one dump, and a pod rarely changes its address."""

_IFA_TARGET_NETNSID: Final = 10  # include/uapi/linux/if_addr.h
_IFLA_TARGET_NETNSID: Final = 46  # include/uapi/linux/if_link.h
_IFADDRMSG_BYTES: Final = 8
_NETNSID_ATTRIBUTE: Final = struct.Struct("=HHi")
"""The attribute's length and type, and the namespace id."""


class _Reading(NamedTuple):
    at_s: float
    addresses: frozenset[str]

    def is_reusable(self, now_s: float) -> bool:
        """Return whether the reading is recent and not empty. Without addresses, the CNI may be about to add them."""
        return bool(self.addresses) and now_s - self.at_s < MAX_AGE_S


class PeerAddresses:
    """Caches the addresses behind each device, once there are any."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open a socket in the calling thread's network namespace."""
        self._monotonic = monotonic
        # Without strict checking, the kernel ignores a dump's attributes, and so its target.
        self._route = NetlinkSocket.strict_route()
        self._readings: dict[tuple[int, int], _Reading] = {}
        """By ifindex and namespace id, so that a device whose peer has moved is read again."""

    async def read(self, namespace_ids: Mapping[int, int]) -> dict[int, frozenset[str]]:
        """Return the addresses by ifindex, given the id of each device's peer namespace. Forget all other devices."""
        now_s = self._monotonic()
        readings: dict[tuple[int, int], _Reading] = {}
        for ifindex, namespace_id in namespace_ids.items():
            reading = self._readings.get((ifindex, namespace_id))
            if reading is None or not reading.is_reusable(now_s):
                reading = _Reading(now_s, await self.addresses(namespace_id))
            readings[ifindex, namespace_id] = reading
        self._readings = readings
        return {ifindex: reading.addresses for (ifindex, _namespace_id), reading in readings.items()}

    async def addresses(self, namespace_id: int) -> frozenset[str]:
        """Dump a namespace's addresses, except those that it has before the CNI has configured it."""
        body = bytes(_IFADDRMSG_BYTES) + _target(_IFA_TARGET_NETNSID, namespace_id)
        configured: set[str] = set()
        for reply in await self._dump(Request(rtnl.RTM_GETADDR, 0, body)):
            text = decode_address(reply.body)
            if not text:
                continue
            address = ipaddress.ip_address(text)
            is_automatic = address.is_loopback or (address.version == 6 and address.is_link_local)
            if not is_automatic:
                configured.add(str(address))
        return frozenset(configured)

    async def link_kinds(self, namespace_id: int) -> frozenset[str]:
        """Dump the kinds of a namespace's devices, such as `veth` or `tun`."""
        body = bytes(IFINFOMSG.size) + _target(_IFLA_TARGET_NETNSID, namespace_id)
        replies = await self._dump(Request(rtnl.RTM_GETLINK, 0, body))
        return frozenset(decode_link(reply.body).kind for reply in replies)

    def close(self) -> None:
        """Close the socket."""
        self._route.close()

    async def _dump(self, request: Request) -> list[Message]:
        try:
            return await self._route.dump(request)
        except READ_ERRORS:  # the namespace is gone
            return []


def _target(attribute_type: int, namespace_id: int) -> bytes:
    """Encode the attribute that directs a dump at another namespace."""
    return _NETNSID_ATTRIBUTE.pack(_NETNSID_ATTRIBUTE.size, attribute_type, namespace_id)
