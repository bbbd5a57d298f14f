"""Choose the device at which the traffic of the default routes is shaped. No I/O.

A default route may use a device that only passes its packets on to another. They are shaped once, at the device that is
closest to the bottleneck. That device is the route's *shaping point*:

| default route through | shaped at | reason |
|---|---|---|
| NIC, veth, bond, team, ppp | itself | each member of a bond sees only part of the traffic |
| member of a bond or team | the bond or team | likewise |
| VLAN, macvlan, ipvlan | itself | it carries exactly the route's traffic |
| several of these on one lower device | the lower device | its capacity must be counted once |
| bridge with one external port | that port | it also sees bridged traffic, and its speed is real |
| Open vSwitch bridge | the port with its MAC address, or the only external port | pods bypass the bridge's device |
| any other bridge | itself | the external port is unknown |
| tunnel bound to a device | that device | a tunnel has no speed, and encapsulation keeps the packet's priority |
| other tunnel, with another default route | that route's device | the encapsulated packets leave there |
| any other tunnel | itself | |

Some ports of a bridge, such as veths and taps, lead to workloads. The others, such as a NIC, are *external*. The
*carriers* of a device are all the devices below it: its lower device, its ports or members, and theirs in turn.

Example: default routes use wg0, eth0.100 and eth0.200, and both VLANs are on eth0, a NIC of 10 Gbit/s.

1. Each route is placed by itself. wg0 is bound to no device, so it goes to eth0.100, the first default route that is
   not a tunnel. The VLANs stay where they are.
2. Shaping points that overlap are merged. Both VLANs have the carrier eth0, and shaping each would count its
   10 Gbit/s twice. So eth0 becomes the only shaping point, and serves all three routes.

None of this applies to configured uplinks, which are shaped as named.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from netqos.linux.network.link_kinds import BOND_KINDS, OVS, STACKED_KINDS, TUNNELS, WORKLOAD_PORT_KINDS
from netqos.linux.network.links import Link

_MAX_DEPTH = 8
"""The most steps that a walk down a stack of devices takes."""

_Placement = dict[int, tuple[Link, ...]]
"""The default-route devices that each shaping point serves, by the point's ifindex."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShapingPoint:
    """A device to shape, and the default-route devices whose packets leave through it, in route order."""

    link: Link
    serves: tuple[Link, ...]


def shaping_points(
    routed: Sequence[Link], beyond: Sequence[Link], known: Mapping[int, Link], *, by_rule: Sequence[Link] = ()
) -> tuple[ShapingPoint, ...]:
    """Choose the devices to shape, from those of the active (`routed`) and standby (`beyond`) default routes.

    `known` maps each ifindex to that device's own `Link`. It must include the routes' lower devices, bridge ports,
    bonds and bond members. `by_rule` are the devices of the default routes in other routing tables. A tunnel's packets
    are assumed to leave by a route of the main table, if there is one that is not a tunnel.
    """
    # A standby route needs no shaping point of its own, but a tunnel's packets may leave by it.
    active = list(dict.fromkeys((*routed, *by_rule)))
    defaults = (*routed, *beyond, *by_rule)
    links = {**known, **{link.index: link for link in defaults}}

    placement = _place_separately(active, defaults, known)
    _merge_overlaps(placement, links)

    points: list[ShapingPoint] = []
    for index, served in placement.items():
        in_route_order = sorted(served, key=active.index)
        points.append(ShapingPoint(link=links[index], serves=tuple(in_route_order)))
    return tuple(points)


def shaped_for(indexes: Iterable[int], known: Mapping[int, Link]) -> list[Link]:
    """Return the shaping points of these devices. For eth1 and a VXLAN device on it, that is only eth1."""
    points = shaping_points([known[index] for index in sorted(indexes)], (), known)
    return [point.link for point in points]


def _place_separately(
    active: Iterable[Link], defaults: Sequence[Link], known: Mapping[int, Link]
) -> _Placement:
    """Give each route's device the shaping point that it would have on its own."""
    placement: _Placement = {}
    for link in active:
        point = _shaping_device(link, defaults, known)
        placement[point.index] = (*placement.get(point.index, ()), link)
    return placement


def _shaping_device(link: Link, defaults: Sequence[Link], known: Mapping[int, Link]) -> Link:
    """Apply the module's table to a device, and again to each device that it leads to, as for a tunnel on a bridge."""
    for _ in range(_MAX_DEPTH):
        substitute = _shaped_instead(link, defaults, known)
        if substitute is None:
            break
        link = substitute
    return link


def _shaped_instead(link: Link, defaults: Sequence[Link], known: Mapping[int, Link]) -> Link | None:
    """Return the next device to shape instead of this one, or None."""
    if link.slave_kind in BOND_KINDS:
        return known.get(link.master)
    if link.kind in TUNNELS:
        bound_to = known.get(link.lower)
        underlay = next((other for other in defaults if other.kind not in TUNNELS), None)
        return bound_to or underlay
    if link.kind == "bridge":
        external = [port for port in known.values() if port.master == link.index and _is_external(port)]
        return external[0] if len(external) == 1 else None
    # An Open vSwitch bridge is shaped at its NIC, if it has exactly one. For any other device `switch_nics`
    # is empty, so the device is shaped itself.
    nics = switch_nics(link, known)
    return nics[0] if len(nics) == 1 else None


def _is_external(port: Link) -> bool:
    return port.kind not in WORKLOAD_PORT_KINDS


def switch_nics(link: Link, known: Mapping[int, Link]) -> list[Link]:
    """Return the ports that may carry the traffic of an Open vSwitch bridge, and none for any other link.

    The ports of all bridges have the master ovs-system, but a bridge usually takes its NIC's MAC address.
    """
    if link.kind != OVS:
        return []
    ports = [port for port in known.values() if port.slave_kind == OVS and port.kind not in TUNNELS]
    with_same_mac = [port for port in ports if port.mac == link.mac]
    return with_same_mac or [port for port in ports if _is_external(port)]


def _merge_overlaps(placement: _Placement, links: Mapping[int, Link]) -> None:
    """Replace two shaping points that share a device by that device, until no two do."""
    while overlap := _find_overlap(list(placement), links):
        first, second, shared = overlap
        served = dict.fromkeys((*placement.pop(first), *placement.pop(second)))
        # The shared device is one of the two, a third shaping point, or a new one.
        placement[shared] = (*placement.get(shared, ()), *served)


def _find_overlap(points: Sequence[int], links: Mapping[int, Link]) -> tuple[int, int, int] | None:
    """Return the ifindexes of two shaping points that share a device, and of the shared device nearest to the first."""
    for position, first in enumerate(points):
        first_path = _egress_path(first, links)
        for second in points[position + 1 :]:
            second_path = _egress_path(second, links)
            shared = next((index for index in first_path if index in second_path), None)
            if shared is not None:
                return first, second, shared
    return None


def _egress_path(point: int, links: Mapping[int, Link]) -> tuple[int, ...]:
    """Return a device and its carriers, except bond members, none of which sees all its traffic."""
    path = (point, *carriers(links[point], links))
    return tuple(index for index in path if index in links and links[index].slave_kind not in BOND_KINDS)


def carriers(link: Link, known: Mapping[int, Link]) -> tuple[int, ...]:
    """Return the ifindexes of the lower devices and members that carry a link's traffic, nearest first."""
    visited: list[int] = []
    layer = [link.index]
    for _ in range(_MAX_DEPTH):
        below = _layer_below(layer, known)
        layer = [index for index in below if index not in visited and index != link.index]
        if not layer:
            break
        visited += layer
    return tuple(visited)


def _layer_below(layer: list[int], known: Mapping[int, Link]) -> list[int]:
    """Return the ifindexes directly below these, once each: lower devices, ports and members, Open vSwitch's NICs."""
    links = [known[index] for index in layer if index in known]
    below = [link.lower for link in links if lower_device(link)]
    below += [port.index for port in known.values() if port.master in layer]
    for link in links:
        below += [nic.index for nic in switch_nics(link, known)]
    return list(dict.fromkeys(below))


def lower_device(link: Link) -> int:
    """Return the ifindex of the lower device that carries a link, or 0. A veth's `lower` is only its peer."""
    return link.lower if link.kind in STACKED_KINDS else 0
