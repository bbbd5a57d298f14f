"""Track routes and devices, and foreign changes to qdiscs, classes and filters, through rtnetlink events.

Events queue in the socket and are drained when the backend asks, so a burst does not wake the daemon. The backend's
own writes are recognized by their netlink port, and a foreign read by `is_known`. If events are lost (ENOBUFS),
everything counts as changed.
"""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Callable, Collection, Iterator, Mapping
from ipaddress import ip_address
from pathlib import Path
from typing import BinaryIO, Final

from pyroute2.netlink import SOL_NETLINK, rtnl
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg

from netqos.linux import monitor, netlink
from netqos.linux.netlink import Message, NetlinkSocket
from netqos.linux.network import links, routes
from netqos.linux.network.topology import Device, Routes
from netqos.linux.traffic_control import tc
from netqos_tc.model import handles

_GROUPS: Final = (rtnl.RTNLGRP_LINK, rtnl.RTNLGRP_TC, rtnl.RTNLGRP_IPV4_ROUTE, rtnl.RTNLGRP_IPV6_ROUTE)
_NETLINK_ADD_MEMBERSHIP: Final = 1
_DATAGRAM: Final = 64 * 1024
_BUFFER: Final = 4 * 1024 * 1024
_SO_RCVBUFFORCE: Final = 33  # exceeds net.core.rmem_max, given CAP_NET_ADMIN

_ROUTE_EVENTS: Final = frozenset({rtnl.RTM_NEWROUTE, rtnl.RTM_DELROUTE})
_ADDRESS_EVENTS: Final = frozenset({rtnl.RTM_NEWADDR, rtnl.RTM_DELADDR})
_LINK_EVENTS: Final = frozenset({rtnl.RTM_NEWLINK, rtnl.RTM_DELLINK})
_ACTION_EVENTS: Final = frozenset({rtnl.RTM_NEWACTION, rtnl.RTM_DELACTION})
_HOOK_EVENTS: Final = frozenset(
    {rtnl.RTM_NEWQDISC, rtnl.RTM_DELQDISC, rtnl.RTM_NEWTFILTER, rtnl.RTM_DELTFILTER}
)
_TC_EVENTS: Final = _HOOK_EVENTS | {rtnl.RTM_NEWTCLASS, rtnl.RTM_DELTCLASS}
_STATE_EVENTS: Final = frozenset({rtnl.RTM_NEWQDISC, rtnl.RTM_NEWTCLASS})
_HOOK_PARENTS: Final = frozenset({tc.CLSACT, *tc.HOOKS.values()})

_BRIDGE_SYSCTLS: Final = {
    4: Path("/proc/sys/net/bridge/bridge-nf-call-iptables"),
    6: Path("/proc/sys/net/bridge/bridge-nf-call-ip6tables"),
}


class TopologyMonitor:
    """The routes and devices of the network namespace in which the monitor was created."""

    def __init__(self, route: NetlinkSocket) -> None:
        """Subscribe to events. Traffic control changes made through `route` are ignored; the caller closes it."""
        self.is_known: Callable[[Message], bool] = lambda _event: False
        """Checks whether a qdisc or class is already known as its event describes it."""
        self._route = route
        self._dropped = [
            *(
                (monitor.is_type(kind), condition)
                for kind in _ROUTE_EVENTS
                for condition in routes.NOT_MAIN_ROUTES
            ),
            *((monitor.is_type(kind), monitor.is_from(route.port)) for kind in _TC_EVENTS | _ACTION_EVENTS),
        ]
        self._socket = netlink.open_socket()
        with contextlib.suppress(OSError):
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER)
        monitor.attach(self._socket, self._dropped)
        for group in _GROUPS:
            self._socket.setsockopt(SOL_NETLINK, _NETLINK_ADD_MEMBERSHIP, group)
        self._bridge_netfilter = BridgeNetfilter()
        self._went_down: set[int] = set()
        self._is_stale = True
        # In both sets of devices, None means all.
        self._changed_hooks: set[int] | None = None
        self._touched: set[int] | None = None
        self.routes = Routes()
        self.devices: Mapping[int, Device] = {}
        self.addresses = frozenset[str]()
        self._tracks_addresses = False

    def track_addresses(self) -> None:
        """Keep the node's own addresses in `addresses` from now on, except the link-local ones of IPv6."""
        for group in (rtnl.RTNLGRP_IPV4_IFADDR, rtnl.RTNLGRP_IPV6_IFADDR):
            self._socket.setsockopt(SOL_NETLINK, _NETLINK_ADD_MEMBERSHIP, group)
        self._tracks_addresses = self._is_stale = True

    def close(self) -> None:
        """Close the socket and the sysctl files."""
        self._socket.close()
        self._bridge_netfilter.close()

    def ignore(self, port: int) -> None:
        """Drop the events of the control loop's port. The kernel multicasts even the replies to its reads."""
        monitor.attach(self._socket, (*self._dropped, (monitor.is_from(port),)))

    async def refresh(self, watched: Collection[int] = ()) -> frozenset[int] | None:
        """Update `routes` and `devices`. Return the devices whose clsact changed since the last call (None: all)."""
        self._drain()
        self._check_watched(watched)
        if self._is_stale:
            dumped = [
                route
                for family in (socket.AF_INET, socket.AF_INET6)
                for route in await self._route.dump(routes.dump_routes(family))
            ]
            devices = await self._route.dump(links.dump_links())
            self.routes = Routes.of(filter(None, (routes.decode_route(message.body) for message in dumped)))
            self.devices = links.decode_devices(
                (message.body for message in devices), filtered=self._bridge_netfilter.read()
            )
            if self._tracks_addresses:
                replies = await self._route.dump(
                    netlink.Request.of(rtnl.RTM_GETADDR, netlink.DUMP, ifaddrmsg())
                )
                self.addresses = frozenset(filter(None, map(_tracked_address, replies)))
            self._is_stale = False
        changed = self._changed_hooks
        self._changed_hooks = set()
        return None if changed is None else frozenset(changed)

    def has_changed(self, watched: Collection[int]) -> bool:
        """Check whether routes or clsact filters changed since `refresh`, or a watched device is down or gone."""
        self._drain()
        self._check_watched(watched)
        self._is_stale = self._is_stale or self._bridge_netfilter.has_changed()
        return self._is_stale or self._changed_hooks != set()

    def take_touched(self) -> frozenset[int] | None:
        """Return the devices that had a link event or a foreign tc event since the last call (None: all)."""
        self._drain()
        touched = self._touched
        self._touched = set()
        return None if touched is None else frozenset(touched)

    def _check_watched(self, watched: Collection[int]) -> None:
        """Invalidate the routes if a watched device went down: its IPv4 routes vanish without an event."""
        self._is_stale = self._is_stale or not self._went_down.isdisjoint(watched)
        self._went_down.clear()

    def _drain(self) -> None:
        latest_links: dict[int, Message] = {}
        for event in self._events():
            if event.type in _ROUTE_EVENTS:
                self._is_stale = self._is_stale or routes.decode_route(event.body) is not None
            elif event.type in _ADDRESS_EVENTS:
                self._is_stale = self._is_stale or _tracked_address(event) is not None
            elif event.type in _LINK_EVENTS:
                self._on_link(event, latest_links)
            elif event.type in _ACTION_EVENTS:
                self._changed_hooks = None
            elif event.type in _TC_EVENTS and not (event.type in _STATE_EVENTS and self.is_known(event)):
                self._on_tc(event)
        self._is_stale = self._is_stale or any(map(self._changes_topology, latest_links.values()))

    def _on_link(self, event: Message, latest_links: dict[int, Message]) -> None:
        family, _type, ifindex, flags, _change = links.IFINFOMSG.unpack_from(event.body)
        if self._touched is not None:
            # A root qdisc can appear or vanish with the device's state, without a tc event.
            self._touched.add(ifindex)
        if event.type == rtnl.RTM_DELLINK:
            known = self.devices.get(ifindex)
            if ifindex == handles.IFB_INDEX:
                self._changed_hooks = None  # every redirect has lost its target, and no event says so
            elif ifindex > handles.LIMITER_IFB_BASE and self._changed_hooks is not None:
                self._changed_hooks.add(ifindex - handles.LIMITER_IFB_BASE)  # the same for one limiter
            elif known is not None and known.name == handles.IFB_NAME:
                self._is_stale = True  # a foreign device has freed the IFB's name
        if not family:  # a bridge's own AF_BRIDGE events about its ports have no link kind
            latest_links[ifindex] = event
        if event.type == rtnl.RTM_DELLINK or not flags & links.IFF_UP:
            self._went_down.add(ifindex)

    def _changes_topology(self, event: Message) -> bool:
        """Check whether a device changed its master or MTU, or a foreign device took or gave up the IFB's name."""
        if event.type == rtnl.RTM_DELLINK:
            return False
        link = links.decode_link(event.body)
        known = self.devices.get(link.index)
        names = {link.name, known.name if known is not None else ""}
        is_renamed = len(names) == 2 and handles.IFB_NAME in names and link.index != handles.IFB_INDEX
        is_resized = known is not None and known.mtu != link.mtu
        return is_renamed or is_resized or link.master != (known.master if known is not None else 0)

    def _on_tc(self, event: Message) -> None:
        _family, ifindex, _handle, parent, _info = tc.TCMSG.unpack_from(event.body)
        if parent not in _HOOK_PARENTS:
            if self._touched is not None:
                self._touched.add(ifindex)
        elif event.type in _HOOK_EVENTS and self._changed_hooks is not None:
            self._changed_hooks.add(ifindex)

    def _events(self) -> Iterator[Message]:
        while True:
            try:
                datagram = self._socket.recv(_DATAGRAM)
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self._is_stale = True
                self._changed_hooks = None
                self._touched = None
            else:
                yield from netlink.messages(datagram)


def _tracked_address(message: Message) -> str | None:
    """Return an address as the table's reader spells it, which differs from inet_ntop for `::127.0.0.1`."""
    address = links.decode_address(message.body)
    return None if address is None or address.startswith("fe80:") else str(ip_address(address))


class BridgeNetfilter:
    """Polls the br_netfilter sysctls, which decide whether bridged frames pass the IP netfilter hooks.

    The kernel sends no event for them. An open sysctl file stays bound to the namespace in which it was opened.
    """

    def __init__(self) -> None:
        """Open the sysctls. Without the br_netfilter module they do not exist, and no frame passes the hooks."""
        self._files: dict[int, BinaryIO] = {}
        self._last = frozenset[int]()
        self.read()

    def read(self) -> frozenset[int]:
        """Return the IP versions whose bridged frames pass the hooks."""
        self._last = frozenset(filter(self._is_on, _BRIDGE_SYSCTLS))
        return self._last

    def has_changed(self) -> bool:
        """Check whether the sysctls changed since the last `read`."""
        return frozenset(filter(self._is_on, _BRIDGE_SYSCTLS)) != self._last

    def close(self) -> None:
        """Close the files."""
        for file in self._files.values():
            file.close()

    def _is_on(self, version: int) -> bool:
        try:
            if version not in self._files:
                self._files[version] = _BRIDGE_SYSCTLS[version].open("rb", buffering=0)
            file = self._files[version]
            file.seek(0)
            return file.read(8).strip() not in {b"", b"0"}
        except OSError:
            return False
