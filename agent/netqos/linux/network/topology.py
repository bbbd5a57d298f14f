"""The node's routes and devices, used to find the interface through which a workload is reached. No I/O.

That interface is the workload's veth if the node routes to it, or one of the ports if it is on a bridge. Only the
main routing table is consulted.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final, Protocol

from netqos.linux.network import link_kinds
from netqos.linux.network.link_kinds import KERNEL_TUNNELS

_BITS: Final = {4: 32, 6: 128}
_LINK_LOCAL: Final = 0xFE80 << 112


@dataclass(frozen=True, slots=True)
class Route:
    """A unicast route of the main table, with its network as an integer and the ifindex of its first next hop."""

    version: int
    length: int
    network: int
    metric: int
    device: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Device:
    """A network device. `kind` is empty for physical devices and loopback; `master` is its bridge's ifindex.

    `filtered` holds the IP versions for which this bridge passes frames through the IP netfilter hooks.
    `peer_namespace` is the id of the network namespace of a veth's peer. `lower` is as in `Link`.
    """

    name: str
    kind: str = ""
    is_loopback: bool = False
    master: int = 0
    lower: int = 0
    filtered: frozenset[int] = frozenset()
    peer_namespace: int | None = None
    mtu: int = field(default=1500, compare=False)
    mac: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Routes:
    """A longest-prefix-match table: routes by IP version and prefix length, longest first."""

    tables: Mapping[int, tuple[tuple[int, Mapping[int, tuple[int, int]]], ...]] = field(default_factory=dict)
    _cache: dict[str, int | None] = field(default_factory=dict, init=False, repr=False, compare=False)

    @classmethod
    def of(cls, routes: Iterable[Route]) -> Routes:
        """Build the table. Among routes to the same network, the lowest metric wins."""
        tables_by_version: dict[int, dict[int, dict[int, tuple[int, int]]]] = {4: {}, 6: {}}
        for route in routes:
            networks = tables_by_version[route.version].setdefault(route.length, {})
            existing = networks.get(route.network)
            if existing is None or route.metric < existing[0]:
                networks[route.network] = (route.metric, route.device)
        return cls(
            {
                version: tuple(sorted(tables.items(), reverse=True))
                for version, tables in tables_by_version.items()
            }
        )

    def device(self, address: str) -> int | None:
        """Return the outgoing ifindex for an address, or None if no route matches."""
        if address not in self._cache:
            self._cache[address] = self._look_up(address)
        return self._cache[address]

    def hosts(self) -> Iterator[tuple[str, int]]:
        """Yield the address and device of each host route (/32 or /128)."""
        for version, kind in ((4, ipaddress.IPv4Address), (6, ipaddress.IPv6Address)):
            routes = dict(self.tables.get(version, ())).get(_BITS[version], {})
            yield from ((str(kind(number)), device) for number, (_metric, device) in routes.items())

    def host_devices(self) -> set[int]:
        """Return the devices of the host routes."""
        return {
            device
            for version, tables in self.tables.items()
            for _metric, device in dict(tables).get(_BITS[version], {}).values()
        }

    def network_devices(self) -> set[int]:
        """Return the devices of all routes but host routes and fe80::/64, which a pod's device has too."""
        return {
            device
            for version, tables in self.tables.items()
            for length, networks in tables
            if length < _BITS[version]
            for network, (_metric, device) in networks.items()
            if network != _LINK_LOCAL
        }

    def _look_up(self, address: str) -> int | None:
        version, number = _parse_address(address)
        bits = _BITS[version]
        for length, networks in self.tables.get(version, ()):
            metric_and_device = networks.get(number >> (bits - length) << (bits - length))
            if metric_and_device is not None:
                return metric_and_device[1]
        return None


@lru_cache(maxsize=2048)
def _parse_address(address: str) -> tuple[int, int]:
    """Parse an address into version and integer. Cached: parsing takes 10 us, and a plan has hundreds."""
    parsed = ipaddress.ip_address(address)
    return parsed.version, int(parsed)


def exits(device: int, devices: Mapping[int, Device], *, uplinks: frozenset[int]) -> frozenset[int]:
    """Return the devices that deliver to workloads: a bridge's workload ports, or else the device itself."""
    known = devices.get(device)
    if known is None or known.kind != "bridge":
        return frozenset({device})
    ports = {
        ifindex
        for ifindex, port in devices.items()
        if port.master == device
        and port.kind not in KERNEL_TUNNELS
        and not link_kinds.leads_out(port.kind, port.lower)
    }
    return frozenset(ports - uplinks)


class Topology(Protocol):
    """The part of a backend's observed state that says where workloads are."""

    @property
    def routes(self) -> Routes:
        """The main routing table."""

    @property
    def devices(self) -> Mapping[int, Device]:
        """The devices by ifindex."""

    def device_name(self, ifindex: int, /) -> str:
        """Return a device's name for a message."""


def members_by_bond(devices: Mapping[int, Device]) -> dict[int, tuple[int, ...]]:
    """Return the members of each bond, whose counters are the sums of theirs."""
    return {
        bond: tuple(index for index, member in devices.items() if member.master == bond)
        for bond, device in devices.items()
        if device.kind == "bond"
    }
