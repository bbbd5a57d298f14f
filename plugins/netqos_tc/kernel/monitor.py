"""Keeps routes and devices as they are now, and notices what others change at the hooks and in the trees of devices.

The kernel says by itself when a route, a device or a filter changes, so nothing is read again and again. Our own
writes are told from others' by the port that they came from. When messages are lost (ENOBUFS) everything counts as
changed.

Behind which port of a bridge an address is: the MAC that the node knows of it, found among the bridge's ports.

It is asked only where a port of some bridge cannot be led to the IFB. The kernel forgets a port after some minutes of
silence (`ageing_time`), so what was known stays until the port leaves the bridge or another port has the address.
"""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import ip_address
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from netqos.linux import monitor, netlink
from netqos.linux.netlink import Channel, Message, Request, RequestRefused, attributes
from netqos_tc.kernel import links as kernel_links
from netqos_tc.kernel.links import read_link
from netqos_tc.model import handles
from netqos_tc.model.topology import Device, Hook, Routes
from netqos_tc.plan.ingress import obstacle

RECHECK_S: Final = 2.0
_FAMILIES: Final = (netlink.BRIDGE, netlink.INET, netlink.INET6)


class Neighbour(NamedTuple):
    """A MAC behind a device, that of an address or, with `address` empty, of whoever sends by that port."""

    device: int
    mac: bytes
    address: str


def obstructed(devices: Mapping[int, Device], hooks: Mapping[int, Hook]) -> bool:
    """Whether a port of a bridge cannot be led."""
    ports = (ifindex for ifindex, one in devices.items() if one.master)
    return any(obstacle(hooks[one]) for one in ports if one in hooks)


def joined(found: Iterable[Neighbour], devices: Mapping[int, Device]) -> dict[str, int]:
    """The port by address. An address whose MAC several ports of its bridge have, or none, is not there."""
    behind: dict[tuple[int, bytes], set[int]] = {}
    known: dict[str, set[tuple[int, bytes]]] = {}
    for one in found:
        if one.address:
            known.setdefault(one.address, set()).add((one.device, one.mac))
        elif one.device in devices:
            behind.setdefault((devices[one.device].master, one.mac), set()).add(one.device)
    told = {
        address: set[int]().union(*(behind.get(place, ()) for place in places))
        for address, places in known.items()
    }
    return {address: min(ports) for address, ports in told.items() if len(ports) == 1}


class PortBook:
    """Remembers; reads through a channel of the caller."""

    def __init__(self, route: Channel) -> None:
        """Nothing is known."""
        self._route = route
        self._read_s = 0.0
        self.known: Mapping[str, int] = {}

    def look(
        self, devices: Mapping[int, Device], hooks: Mapping[int, Hook], now_s: float
    ) -> Mapping[str, int]:
        """The port by address, empty where all ports can be led; `now_s` is monotonic."""
        self._read_s = now_s
        if not obstructed(devices, hooks):
            self.known = {}
            return self.known
        found = joined(self._neighbours(), devices)
        kept = {one: port for one, port in self.known.items() if port in devices and devices[port].master}
        self.known = {**kept, **found}
        return self.known

    def is_changed(self, devices: Mapping[int, Device], hooks: Mapping[int, Hook], now_s: float) -> bool:
        """Whether an address is behind another port than at the last look; it is read every `RECHECK_S`."""
        if now_s - self._read_s < RECHECK_S:
            return False
        before = self.known
        return self.look(devices, hooks, now_s) != before

    def _neighbours(self) -> Iterator[Neighbour]:
        for family in _FAMILIES:
            try:
                messages = self._route.dump(dump_neighbours(family))
            except RequestRefused:  # a kernel without bridges, or without IPv6
                continue
            yield from (one for one in map(read_neighbour, messages) if one is not None)


def dump_neighbours(family: int) -> Request:
    """All neighbours of a family; of AF_BRIDGE all MACs behind ports."""
    return Request(netlink.GETNEIGH, netlink.DUMP, netlink.NEIGHBOUR.pack(family, 0, 0, 0, 0))


def read_neighbour(message: Message) -> Neighbour | None:
    """A neighbour with a MAC; None for one without, and for a port's own (NUD_PERMANENT in a bridge)."""
    family, device, state, _flags, _type = netlink.NEIGHBOUR.unpack_from(message.body)
    parts = attributes(message.body, netlink.NEIGHBOUR.size)
    is_own = family == netlink.BRIDGE and state & netlink.NEIGHBOUR_PERMANENT
    if netlink.NEIGHBOUR_MAC not in parts or is_own or state & netlink.NEIGHBOUR_FAILED:
        return None
    raw = parts.get(netlink.NEIGHBOUR_ADDRESS, b"") if family != netlink.BRIDGE else b""
    return Neighbour(device, parts[netlink.NEIGHBOUR_MAC], str(ip_address(raw)) if raw else "")


_GROUPS: Final = netlink.LINK_GROUP | netlink.TC_GROUP | netlink.ROUTE4_GROUP | netlink.ROUTE6_GROUP
_DATAGRAM: Final = 64 * 1024
_BUFFER: Final = 4 * 1024 * 1024
_SO_RCVBUFFORCE: Final = 33  # beyond net.core.rmem_max, with CAP_NET_ADMIN
_ELSEWHERE: Final = tuple(
    (monitor.is_type(kind), condition)
    for kind in (netlink.NEWROUTE, netlink.DELROUTE)
    for condition in kernel_links.OF_NO_USE
)
_BRIDGE_FILTERS: Final = {
    version: Path(f"/proc/sys/net/bridge/bridge-nf-call-{word}tables")
    for version, word in {4: "ip", 6: "ip6"}.items()
}
_HOOK_PLACES: Final = frozenset({netlink.CLSACT, netlink.HOOK_EGRESS})
_AT_HOOKS: Final = frozenset({netlink.NEWQDISC, netlink.DELQDISC, netlink.NEWTFILTER, netlink.DELTFILTER})
_IN_TREES: Final = _AT_HOOKS | {netlink.NEWTCLASS, netlink.DELTCLASS}


class Surroundings:
    """What the namespace of the calling thread looks like around our objects.

    `moved` are the devices that came, went, or at whose hooks others have changed something, up to the last `look`,
    until somebody clears it; None for all.
    """

    def __init__(self, route: Channel) -> None:
        """`route` stays the caller's; what it writes is no change."""
        self._route = route
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, 0)
        with contextlib.suppress(OSError):
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER)
        monitor.attach(self._socket, _ELSEWHERE)
        self._socket.bind((0, _GROUPS))
        self._socket.settimeout(0)
        self._filter = BridgeFilter()
        self._is_stale = True
        self._changed_hooks: set[int] = set()
        self._are_all_hooks_changed = True
        self._touched: set[int] = set()
        self._are_all_touched = True
        self._has_link_news = True
        self.moved: set[int] | None = None
        self.routes = Routes()
        self.devices: Mapping[int, Device] = {}

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
        self._filter.close()

    def ignore(self, port: int) -> None:
        """Hear nothing that comes from one port: the fast loop's, whose every question the kernel answers to all."""
        monitor.attach(self._socket, (*_ELSEWHERE, (monitor.is_from(port),)))

    def look(self, watched: Collection[int] = ()) -> frozenset[int] | None:
        """Bring `routes` and `devices` up to date; what changes from now on is a change.

        The devices at whose hooks others have changed something since the last time; None for all.
        """
        self._drain(watched)
        changed = None if self._are_all_hooks_changed else frozenset(self._changed_hooks)
        self._move(changed)
        self._changed_hooks.clear()
        self._are_all_hooks_changed = False
        if self._is_stale:
            self._is_stale = False
            dumps = [
                self._route.dump(kernel_links.dump_routes(one)) for one in (socket.AF_INET, socket.AF_INET6)
            ]
            self.routes = kernel_links.read_routes(message for dump in dumps for message in dump)
            links = self._route.dump(kernel_links.dump_links())
            before = self.devices.keys()
            self.devices = kernel_links.read_devices(links, filtered=self._filter.read())
            self._move(before ^ self.devices.keys())
        return changed

    def _move(self, devices: Collection[int] | None) -> None:
        self.moved = None if devices is None or self.moved is None else self.moved.union(devices)

    def is_changed(self, watched: Collection[int]) -> bool:
        """Whether routes or hooks have changed since `look`, or one of the watched devices went or is down."""
        self._drain(watched)
        self._is_stale = self._is_stale or self._filter.is_changed()
        return self._is_stale or self._are_all_hooks_changed or bool(self._changed_hooks)

    def is_untouched(self, devices: Collection[int]) -> bool:
        """Whether nothing was changed since the last `look`, nor in the trees of devices since `take_touched`."""
        is_changed = self.is_changed(devices)
        return not is_changed and not self._are_all_touched and self._touched.isdisjoint(devices)

    def take_touched(self) -> frozenset[int] | None:
        """The devices in whose trees others have changed something, up to the last look, since this was asked last.

        None for all.
        """
        touched = None if self._are_all_touched else frozenset(self._touched)
        self._touched.clear()
        self._are_all_touched = False
        return touched

    def take_link_news(self) -> bool:
        """Whether anything was said of any device, up to the last look, since this was asked last."""
        has_news, self._has_link_news = self._has_link_news, False
        return has_news

    def _drain(self, watched: Collection[int]) -> None:
        """Take in all that was said. Of a device's name and master only the last word counts."""
        links: dict[int, Message] = {}
        for port, message in self._events():
            if message.type in {netlink.NEWROUTE, netlink.DELROUTE}:
                self._is_stale = self._is_stale or kernel_links.read_route(message) is not None
            elif message.type in {netlink.NEWLINK, netlink.DELLINK}:
                self._has_link_news = True
                self._note_link(message, watched, links)
            elif port != self._route.port:
                self._note_control(message)
        self._is_stale = self._is_stale or any(map(self._has_moved, links.values()))

    def _note_link(self, message: Message, watched: Collection[int], links: dict[int, Message]) -> None:
        """A watched device that goes, or goes down, takes its routes along; what else there is to read goes to `links`.

        Of routes of IPv4 that go with their device the kernel says nothing. A bridge's own messages about its ports
        (of the family AF_BRIDGE) name no kind and are not read.
        """
        family, _type, ifindex, flags, _change = netlink.IFINFO.unpack_from(message.body)
        if message.type == netlink.DELLINK:
            self._note_gone(ifindex)
        if not family:
            links[ifindex] = message
        is_up = message.type == netlink.NEWLINK and flags & netlink.UP
        self._is_stale = self._is_stale or (ifindex in watched and not is_up)

    def _note_gone(self, ifindex: int) -> None:
        """Without the IFB each redirect leads nowhere, and nothing is said of it; the audit misses it by itself.

        A device of others that had the IFB's name gives it up.
        """
        known = self.devices.get(ifindex)
        if ifindex == handles.IFB_INDEX:
            self._are_all_hooks_changed = True
        elif known is not None and known.name == handles.IFB_NAME:
            self._is_stale = True

    def _has_moved(self, message: Message) -> bool:
        """Whether a device has become a port or no longer is one, or, not being our IFB, takes or gives up its name."""
        if message.type == netlink.DELLINK:
            return False
        link = read_link(message)
        known = self.devices.get(link.ifindex)
        names = {link.name, known.name if known is not None else ""}
        is_renamed = len(names) == 2 and handles.IFB_NAME in names and link.ifindex != handles.IFB_INDEX
        return is_renamed or link.master != (known.master if known is not None else 0)

    def _note_control(self, message: Message) -> None:
        """Note that a hook, a filter at its egress, an action, or something in a tree is made, changed or removed."""
        if message.type in {netlink.NEWACTION, netlink.DELACTION}:
            self._are_all_hooks_changed = True
        elif message.type in _IN_TREES:
            _family, ifindex, _handle, parent, _info = netlink.TCMSG.unpack_from(message.body)
            if parent not in _HOOK_PLACES:
                self._touched.add(ifindex)
            elif message.type in _AT_HOOKS:
                self._changed_hooks.add(ifindex)

    def _events(self) -> Iterator[tuple[int, Message]]:
        """What has happened since the last time: the port of who did it, and the message."""
        while True:
            try:
                data = self._socket.recv(_DATAGRAM)
            except BlockingIOError:
                return
            except OSError as problem:
                if problem.errno != errno.ENOBUFS:
                    raise
                self._is_stale = self._are_all_hooks_changed = self._are_all_touched = True
                continue
            port = netlink.HEADER.unpack_from(data)[4]
            for message in netlink.messages(data):
                yield port, message


class BridgeFilter:
    """What the namespace of the calling thread says of br_netfilter: whether bridged frames pass the IP hooks.

    The kernel says nothing when that changes. The files stay those of the namespace in which they were opened.
    """

    def __init__(self) -> None:
        """Open what is there: without the module nothing is, and no frame passes."""
        self._files: dict[int, BinaryIO] = {}
        self._last = frozenset[int]()
        self.read()

    def read(self) -> frozenset[int]:
        """The versions of IP whose frames pass."""
        self._last = frozenset(version for version in _BRIDGE_FILTERS if self._is_on(version))
        return self._last

    def is_changed(self) -> bool:
        """Whether it is otherwise than at the last `read`."""
        return any(self._is_on(version) != (version in self._last) for version in _BRIDGE_FILTERS)

    def close(self) -> None:
        """Close the files."""
        for file in self._files.values():
            file.close()

    def _is_on(self, version: int) -> bool:
        try:
            if version not in self._files:
                self._files[version] = _BRIDGE_FILTERS[version].open("rb", buffering=0)
            file = self._files[version]
            file.seek(0)
            return file.read(8).strip() not in {b"", b"0"}
        except OSError:
            return False
