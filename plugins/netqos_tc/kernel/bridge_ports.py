"""Find the bridge port of each IP address, by joining the neighbour table with the bridges' forwarding databases.

This is needed only for limiters, and if some port cannot be redirected to the IFB. A bridge forgets a silent MAC after
`ageing_time`, so a known port is kept until it leaves the bridge or another port has the address.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping
from ipaddress import ip_address
from typing import Final, NamedTuple

from pyroute2.netlink import rtnl
from pyroute2.netlink.rtnl.ndmsg import ndmsg

from netqos.linux import links, netlink
from netqos.linux.netlink import Message, NetlinkSocket, Request, RequestFailed, attributes, build
from netqos.linux.topology import Device
from netqos_tc.kernel import uapi
from netqos_tc.model.topology import Hook
from netqos_tc.plan.ingress import obstacle

RECHECK_S: Final = 2.0
_FAMILIES: Final = (socket.AF_BRIDGE, socket.AF_INET, socket.AF_INET6)


class Neighbour(NamedTuple):
    """A neighbour table entry or, if `address` is empty, a forwarding database entry of the port `device`."""

    device: int
    mac: bytes
    address: str


class BridgePorts:
    """The last known bridge port of each address.

    Ports are read even if all can be redirected while `has_limiters` is set, or `wanted` maps an address to its bridge.
    """

    def __init__(self, route: NetlinkSocket) -> None:
        """The caller closes the socket."""
        self._route = route
        self.has_limiters = False
        self.wanted: Mapping[str, int] = {}
        self._read_at_s = 0.0
        self._known: Mapping[str, int] = {}

    async def read(
        self, devices: Mapping[int, Device], hooks: Mapping[int, Hook], now_s: float
    ) -> Mapping[str, int]:
        """Return the port of each address, or nothing if the ports are not needed."""
        self._read_at_s = now_s
        is_wanted = self.wanted or (
            self.has_limiters and any(one.kind == "bridge" for one in devices.values())
        )
        if not is_wanted and not has_blocked_port(devices, hooks):
            self._known = {}
            return self._known
        current = ports_by_address(await self._neighbours(), devices)
        kept = {
            address: port for address, port in self._known.items() if port in devices and devices[port].master
        }
        self._known = kept | current
        # The node has no neighbour entry for a workload that talks only to others on its bridge.
        unknown = ((bridge, address) for address, bridge in self.wanted.items() if address not in self._known)
        await self._route.write([links.resolve_neighbour(bridge, address) for bridge, address in unknown])
        return self._known

    async def has_changed(
        self, devices: Mapping[int, Device], hooks: Mapping[int, Hook], now_s: float
    ) -> bool:
        """Reread the ports, at most once per `RECHECK_S`, and return whether the address-to-port map changed."""
        if now_s - self._read_at_s < RECHECK_S:
            return False
        before = self._known
        return await self.read(devices, hooks, now_s) != before

    async def _neighbours(self) -> list[Neighbour]:
        found: list[Neighbour] = []
        for family in _FAMILIES:
            request = Request.of(rtnl.RTM_GETNEIGH, netlink.DUMP, build(ndmsg, {"family": family}))
            try:
                found += filter(None, map(read_neighbour, await self._route.dump(request)))
            except RequestFailed:  # a kernel without bridges or without IPv6
                continue
        return found


def has_blocked_port(devices: Mapping[int, Device], hooks: Mapping[int, Hook]) -> bool:
    """Check whether some bridge port cannot be redirected to the IFB."""
    return any(
        obstacle(hooks[ifindex]) for ifindex, device in devices.items() if device.master and ifindex in hooks
    )


def ports_by_address(entries: Iterable[Neighbour], devices: Mapping[int, Device]) -> dict[str, int]:
    """Map each address to its port. An address is omitted unless exactly one port of its bridge has its MAC."""
    ports: dict[tuple[int, bytes], set[int]] = {}
    macs: dict[str, set[tuple[int, bytes]]] = {}
    for entry in entries:
        if entry.address:
            macs.setdefault(entry.address, set()).add((entry.device, entry.mac))
        elif entry.device in devices:
            ports.setdefault((devices[entry.device].master, entry.mac), set()).add(entry.device)
    candidates = {
        address: {port for mac in known for port in ports.get(mac, ())} for address, known in macs.items()
    }
    return {address: min(found) for address, found in candidates.items() if len(found) == 1}


def read_neighbour(message: Message) -> Neighbour | None:
    """Decode an entry. Return None for one without a MAC, and for a port's own MAC (NUD_PERMANENT in a bridge)."""
    family, device, state, _flags, _type = uapi.NDMSG.unpack_from(message.body)
    parts = attributes(message.body, uapi.NDMSG.size)
    is_own_mac = family == socket.AF_BRIDGE and state & uapi.NUD_PERMANENT
    if uapi.NDA_LLADDR not in parts or is_own_mac or state & uapi.NUD_FAILED:
        return None
    address = parts.get(uapi.NDA_DST, b"") if family != socket.AF_BRIDGE else b""
    return Neighbour(device, parts[uapi.NDA_LLADDR], str(ip_address(address)) if address else "")
