"""Read the node's devices, routes and qdiscs, and notice when they may have changed."""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from pyroute2.netlink import rtnl

from netqos.linux import bpf, monitor
from netqos.linux.links import IFF_LOOPBACK, Link, decode_address
from netqos.linux.netlink import NetlinkSocket, Request, attributes
from netqos.linux.reader import READ_ERRORS, NetworkReader
from netqos.linux.routes import TABLE_MAIN
from netqos.linux.topology import Device
from netqos_ebpf import fq
from netqos_ebpf.plan.objects import Network

_GROUPS: Final = (rtnl.RTNLGRP_LINK, rtnl.RTNLGRP_TC, rtnl.RTNLGRP_IPV4_ROUTE, rtnl.RTNLGRP_IPV6_ROUTE)
_TABLE_OFFSET: Final = 4  # in struct rtmsg
_OTHER_TABLES: Final = tuple(
    (monitor.is_type(kind), monitor.byte_is_not(_TABLE_OFFSET, TABLE_MAIN))
    for kind in (rtnl.RTM_NEWROUTE, rtnl.RTM_DELROUTE)
)
_ETHERNET_ADDRESS: Final = len("00:00:00:00:00:00")
_NETNSA_NSID, _NETNSA_FD = 1, 3  # include/uapi/linux/net_namespace.h
_RTGENMSG_BYTES: Final = 4
_IFA_TARGET_NETNSID: Final = 10  # include/uapi/linux/if_addr.h
_IFADDRMSG_BYTES: Final = 8


class NetworkCache:
    """The network namespace in which it was created. It is read again only after a netlink event, or on demand."""

    def __init__(self) -> None:
        """Open the sockets."""
        self._events = monitor.Subscription(_GROUPS, ignore=_OTHER_TABLES)
        self._reader = NetworkReader()
        self.route = NetlinkSocket.route()
        self._strict_route = NetlinkSocket.strict_route()
        self._network: Network | None = None

    def close(self) -> None:
        """Close the sockets."""
        self._events.close()
        self._reader.close()
        self.route.close()
        self._strict_route.close()

    def invalidate(self) -> None:
        """Make the next `read` ask the kernel. Some changes, such as a NIC's number of queues, cause no event."""
        self._network = None

    def is_stale(self) -> bool:
        """Check whether anything may have changed since the last `read`."""
        if list(self._events.drain()):
            self.invalidate()
        return self._network is None

    async def read(self, pod_namespaces: str | None) -> Network:
        """Return the network, with the peers of the pods whose namespaces are in the folder `pod_namespaces`."""
        if self.is_stale() or self._network is None:
            links = await self._reader.links()
            devices = {ifindex: _device(link) for ifindex, link in links.items()}
            peers = await self._peers(links.values(), Path(pod_namespaces)) if pod_namespaces else {}
            unlisted = {one.peer_namespace for ifindex, one in devices.items() if ifindex not in peers}
            self._network = Network(
                devices=devices,
                routes=await self._reader.main_routes(),
                queues=await fq.read(self.route),
                headerless=frozenset(
                    one.index for one in links.values() if len(one.mac) != _ETHERNET_ADDRESS
                ),
                peers=peers,
                unlisted_addresses=await self._addresses_in(unlisted) if peers else frozenset(),
            )
        return self._network

    async def has_foreign_program(self, ifindex: int, managed: frozenset[int]) -> bool:
        """Check a device's ingress for a BPF program whose id is not in `managed`."""
        programs = set(bpf.attached(ifindex, "ingress"))
        with contextlib.suppress(*READ_ERRORS):  # the device is gone
            programs |= {
                one.program_id for one in await self._reader.filters(ifindex, "ingress") if one.program
            }
        return bool(programs - managed)

    async def _peers(self, links: Iterable[Link], folder: Path) -> Mapping[int, tuple[str, int]]:
        paths = {await self._namespace_id(path): str(path) for path in sorted(folder.glob("*"))}  # noqa: ASYNC240 - a tmpfs
        return {
            one.index: (paths[one.peer_namespace], one.peer)
            for one in links
            if one.peer_namespace is not None and one.peer_namespace in paths
        }

    async def _addresses_in(self, namespace_ids: Iterable[int | None]) -> frozenset[str]:
        """Return the IP addresses in other namespaces, without entering them."""
        found: list[str | None] = []
        for number in (one for one in namespace_ids if one is not None):
            body = bytes(_IFADDRMSG_BYTES) + struct.pack("=HHi", 8, _IFA_TARGET_NETNSID, number)
            with contextlib.suppress(*READ_ERRORS):  # the namespace is gone
                replies = await self._strict_route.dump(Request(rtnl.RTM_GETADDR, 0, body))
                found += (decode_address(one.body) for one in replies)
        return frozenset(filter(None, found))

    async def _namespace_id(self, path: Path) -> int:
        """Return the id by which links refer to the namespace in a file, or -1."""
        try:
            with path.open("rb") as file:
                body = bytes(_RTGENMSG_BYTES) + struct.pack("=HHI", 8, _NETNSA_FD, file.fileno())
                reply = await self.route.get(Request(rtnl.RTM_GETNSID, 0, body))
        except READ_ERRORS:
            return -1
        return int(struct.unpack("=i", attributes(reply.body, _RTGENMSG_BYTES)[_NETNSA_NSID])[0])


def _device(link: Link) -> Device:
    return Device(
        name=link.name,
        kind=link.kind,
        is_loopback=bool(link.flags & IFF_LOOPBACK),
        master=link.master,
        peer_namespace=link.peer_namespace if link.kind in {"veth", "netkit"} else None,
    )
