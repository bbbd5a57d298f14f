"""Choose the device at which the traffic of the default routes is shaped. No I/O.

A default route may use a device that only passes its packets on to another. They are shaped once, at the device that is
closest to the bottleneck:

| default route through | shaped at | reason |
|---|---|---|
| NIC, veth, bond, team, ppp | itself | each member of a bond sees only part of the traffic |
| VLAN, macvlan, ipvlan | itself | it carries exactly the route's traffic |
| several of these on one lower device | the lower device | its capacity must be counted once |
| bridge with one external port | that port | it also sees bridged traffic, and its speed is real |
| Open vSwitch bridge | the port with its MAC address, or the only external port | pods bypass the bridge's device |
| any other bridge | itself | the external port is unknown |
| tunnel bound to a device | that device | a tunnel has no speed, and encapsulation keeps the packet's priority |
| other tunnel, with another default route | that route's device | the encapsulated packets leave there |
| any other tunnel | itself | |

None of this applies to configured uplinks, which are shaped as named.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from netqos.linux.network.link_kinds import BOND_KINDS, OVS, STACKED_KINDS, TUNNELS, WORKLOAD_PORT_KINDS
from netqos.linux.network.links import Link

_MAX_DEPTH = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class ShapingPoint:
    """A device to shape, and the default-route devices whose packets leave through it, in route order."""

    link: Link
    serves: tuple[Link, ...]


def shaping_points(
    routed: Sequence[Link], beyond: Sequence[Link], known: Mapping[int, Link], *, by_rule: Sequence[Link] = ()
) -> tuple[ShapingPoint, ...]:
    """Choose the devices to shape, from those of the active (`routed`) and standby (`beyond`) default routes.

    `known` maps ifindexes to their lower devices, bridge ports and bond members. `by_rule` are the devices of other
    tables' default routes; a tunnel is assumed to leave by the main table first.
    """
    defaults = (*routed, *beyond, *by_rule)
    routed = list(dict.fromkeys((*routed, *by_rule)))
    found: dict[int, tuple[Link, ...]] = {}
    for link in routed:
        place = _shaping_device(link, defaults, known)
        found[place.index] = (*found.get(place.index, ()), link)
    table = {**known, **{link.index: link for link in defaults}}
    while pair := _find_overlap(found, table):
        first, second, common = pair
        serves = dict.fromkeys((*found.pop(first), *found.pop(second)))
        found[common] = (*found.get(common, ()), *serves)
    return tuple(
        ShapingPoint(link=table[index], serves=tuple(sorted(serves, key=routed.index)))
        for index, serves in found.items()
    )


def carriers(link: Link, known: Mapping[int, Link]) -> tuple[int, ...]:
    """Return the ifindexes of the lower devices and members that carry a link's traffic, nearest first."""
    found: list[int] = []
    frontier = [link.index]
    for _ in range(_MAX_DEPTH):
        below = [known[index].lower for index in frontier if index in known and lower_device(known[index])]
        below += [other.index for other in known.values() if other.master in frontier]
        below += [
            nic.index for index in frontier if index in known for nic in switch_nics(known[index], known)
        ]
        frontier = [index for index in dict.fromkeys(below) if index not in found and index != link.index]
        if not frontier:
            break
        found += frontier
    return tuple(found)


def lower_device(link: Link) -> int:
    """Return the ifindex of the lower device that carries a link, or 0."""
    return link.lower if link.kind in STACKED_KINDS else 0


def switch_nics(link: Link, known: Mapping[int, Link]) -> list[Link]:
    """Return the ports that may carry the traffic of an Open vSwitch bridge, and none for any other link.

    The ports of all bridges have the master ovs-system, but a bridge usually takes its NIC's MAC address.
    """
    if link.kind != OVS:
        return []
    ports = [port for port in known.values() if port.slave_kind == OVS and port.kind not in TUNNELS]
    return [port for port in ports if port.mac == link.mac] or list(filter(_is_external, ports))


def _shaping_device(link: Link, defaults: Iterable[Link], known: Mapping[int, Link]) -> Link:
    """Follow one device down to the device at which it would be shaped on its own."""
    for _ in range(_MAX_DEPTH):
        below = _next_lower(link, defaults, known)
        if below is None:
            break
        link = below
    return link


def _next_lower(link: Link, defaults: Iterable[Link], known: Mapping[int, Link]) -> Link | None:
    """Return the next device to shape instead of this one, or None."""
    if link.slave_kind in BOND_KINDS:
        return known.get(link.master)
    if link.kind in TUNNELS:
        underlay = next((other for other in defaults if other.kind not in TUNNELS), None)
        return known.get(link.lower) or underlay
    if link.kind == "bridge":
        external = [other for other in known.values() if other.master == link.index and _is_external(other)]
        return external[0] if len(external) == 1 else None
    nics = switch_nics(link, known)
    return nics[0] if len(nics) == 1 else None


def _is_external(port: Link) -> bool:
    return port.kind not in WORKLOAD_PORT_KINDS


def _find_overlap(places: Iterable[int], known: Mapping[int, Link]) -> tuple[int, int, int] | None:
    """Find two shaping points that share a device, and the shared device that is nearest to the first."""
    indexes = list(places)
    for position, first in enumerate(indexes):
        first_path = _egress_path(first, known)
        for second in indexes[position + 1 :]:
            second_path = _egress_path(second, known)
            common = next((index for index in first_path if index in second_path), None)
            if common is not None:
                return first, second, common
    return None


def _egress_path(place: int, known: Mapping[int, Link]) -> tuple[int, ...]:
    """Return a device and its carriers, except bond members, none of which sees all its traffic."""
    found = (place, *carriers(known[place], known))
    return tuple(index for index in found if index in known and known[index].slave_kind not in BOND_KINDS)
