"""Read the node's devices, routes and qdiscs, and notice when they may have changed."""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from pyroute2.netlink import rtnl

from netqos.backend.new_devices import PairTracker
from netqos.linux import bpf, monitor
from netqos.linux.netlink import NetlinkSocket, Request, attributes
from netqos.linux.network.ethtool import read_tx_queues
from netqos.linux.network.links import Link, as_device, decode_link, link_index
from netqos.linux.network.peer_addresses import PeerAddresses
from netqos.linux.network.routes import TABLE_MAIN
from netqos.linux.reader import READ_ERRORS, NetworkReader
from netqos.linux.traffic_control.qdiscs import by_device
from netqos.linux.traffic_control.tc import Qdisc, decode_qdisc
from netqos_ebpf import fq
from netqos_ebpf.fq_drops import FqDrops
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


class NetworkCache:
    """The network namespace in which it was created. It is read again only after a netlink event, or on demand."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        """Open the sockets."""
        self._monotonic = monotonic
        self.fq_drops = FqDrops()
        self._events = monitor.Subscription(_GROUPS, ignore=_OTHER_TABLES)
        self._reader = NetworkReader()
        self.route = NetlinkSocket.route()
        self._addresses = PeerAddresses(monotonic)
        self.pairs = PairTracker(monotonic)
        self._namespace_ids: dict[int, int] = {}
        self._links: Mapping[int, Link] = {}
        self._qdiscs: set[tuple[Qdisc, bytes]] = set()
        self._tx_queues: dict[str, int | None] = {}
        self._network: Network | None = None

    def close(self) -> None:
        """Close the sockets."""
        self._events.close()
        self._reader.close()
        self.route.close()
        self._addresses.close()
        self.pairs.close()

    def invalidate(self) -> None:
        """Make the next `read` ask the kernel."""
        self._network = None

    def has_other_tx_queues(self) -> bool:
        """Check whether `ethtool -L` has changed a NIC. Its new queues get the default qdisc, without an event."""
        return any(read_tx_queues(device) != count for device, count in self._tx_queues.items())

    def is_stale(self) -> bool:
        """Check whether anything may have changed since the last `read`."""
        events = list(self._events.drain())
        if self._network is not None and not all(self._is_no_change(*event) for event in events):
            self.invalidate()
        return self._network is None

    def _is_no_change(self, kind: int, body: bytes) -> bool:
        """The kernel multicasts its reply to another process's read too, and nothing marks that as a read."""
        if kind == rtnl.RTM_NEWQDISC:
            return _settings(decode_qdisc(body)) in self._qdiscs
        if kind == rtnl.RTM_NEWLINK and not body[0]:  # a bridge's events about its ports have a family
            return self._links.get(link_index(body)) == decode_link(body)
        return bool(kind == rtnl.RTM_NEWTCLASS)  # no plan depends on a class

    async def read(self, pod_namespaces: str | None) -> Network:
        """Return the network, with the peers of the pods whose namespaces are in the folder `pod_namespaces`."""
        if self.is_stale() or self._network is None:
            links = self._links = await self._reader.links()
            qdiscs = await self._reader.qdiscs(skip_leaves_of=frozenset())
            self._qdiscs = set(map(_settings, qdiscs))
            devices = {ifindex: as_device(link) for ifindex, link in links.items()}
            peers = await self._peers(links.values(), Path(pod_namespaces)) if pod_namespaces else {}
            self._network = Network(
                devices=devices,
                routes=await self._reader.main_routes(),
                queues=fq.summarize(by_device(qdiscs)),
                headerless=frozenset(
                    link.index for link in links.values() if len(link.mac) != _ETHERNET_ADDRESS
                ),
                peers=peers,
                counts_peer_redirects=bpf.counts_peer_redirects(),
            )
            self._note_queues(self._network, qdiscs)
            self._namespace_ids = _needing_addresses(self._network)
        return replace(self._network, peer_addresses=await self._addresses.read(self._namespace_ids))

    def _note_queues(self, network: Network, qdiscs: Iterable[Qdisc]) -> None:
        """Read what changes without an event, on the devices whose root qdisc is not the kernel's default."""
        roots = {
            ifindex: queues.root for ifindex, queues in network.queues.items() if not queues.root.is_default
        }
        with_mq = [network.device_name(ifindex) for ifindex, root in roots.items() if root.kind == "mq"]
        self._tx_queues = {device: read_tx_queues(device) for device in with_mq}
        drops = fq.count_drops(qdisc for qdisc in qdiscs if qdisc.device in roots)
        by_name = {network.device_name(ifindex): packets for ifindex, packets in drops.items()}
        self.fq_drops.update(by_name, self._monotonic())

    async def has_foreign_program(self, ifindex: int, hook: str, managed: frozenset[int]) -> bool:
        """Check a device's hook for a BPF program whose id is not in `managed`."""
        programs = set(bpf.attached(ifindex, hook))
        with contextlib.suppress(*READ_ERRORS):  # the device is gone
            programs |= {
                tc_filter.program_id
                for tc_filter in await self._reader.filters(ifindex, hook)
                if tc_filter.program
            }
        return bool(programs - managed)

    async def _peers(self, links: Iterable[Link], folder: Path) -> Mapping[int, tuple[str, int]]:
        paths = {await self._namespace_id(path): str(path) for path in sorted(folder.glob("*"))}  # noqa: ASYNC240 - a tmpfs
        return {
            link.index: (paths[link.peer_namespace], link.peer)
            for link in links
            if link.peer_namespace is not None and link.peer_namespace in paths
        }

    async def _namespace_id(self, path: Path) -> int:
        """Return the id by which links refer to the namespace in a file, or -1."""
        try:
            with path.open("rb") as file:
                body = bytes(_RTGENMSG_BYTES) + struct.pack("=HHI", 8, _NETNSA_FD, file.fileno())
                reply = await self.route.get(Request(rtnl.RTM_GETNSID, 0, body))
        except READ_ERRORS:
            return -1
        return int(struct.unpack("=i", attributes(reply.body, _RTGENMSG_BYTES)[_NETNSA_NSID])[0])


def _settings(qdisc: Qdisc) -> tuple[Qdisc, bytes]:
    """The reply to a request by handle has no parent, so that counts only for a default qdisc."""
    return replace(qdisc, parent=0) if qdisc.handle else qdisc, qdisc.options


def _needing_addresses(network: Network) -> dict[int, int]:
    """Return the peer namespace's id of each device that belongs in `Network.peer_addresses`."""
    routed = network.routes.host_devices()
    bridges = {ifindex for ifindex, device in network.devices.items() if device.kind == "bridge"}
    return {
        ifindex: device.peer_namespace
        for ifindex, device in network.devices.items()
        if device.peer_namespace is not None
        if (ifindex not in routed and device.master not in bridges)
        or (network.peers and ifindex not in network.peers)
    }
