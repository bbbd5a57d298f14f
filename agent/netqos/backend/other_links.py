"""Find the devices whose incoming packets have crossed no uplink, and so must not count towards a total. No I/O.

A device that might be carried by an uplink, such as a tunnel that is bound to no device, is never listed. Its traffic
then stays shaped.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from netqos.linux.network import link_kinds
from netqos.linux.network.link_kinds import MASTER_KINDS, POD_KINDS
from netqos.linux.network.topology import Device, Topology
from netqos.model.desired import DesiredState


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherLinks:
    """Sorted ifindexes. `nics` lead to other machines, and `bridges` only to containers on this node."""

    nics: tuple[int, ...] = ()
    bridges: tuple[int, ...] = ()


def find(desired: DesiredState, topology: Topology) -> OtherLinks:
    """Select among the devices through which the node routes to a network."""
    devices = topology.devices
    uplinks = frozenset(uplink.index for uplink in desired.uplinks)
    is_container = any(_is_pair(devices[uplink]) for uplink in uplinks & devices.keys())
    nics = []
    bridges = []
    for ifindex in sorted(_routed(desired, topology) & devices.keys()):
        stack = stack_of(ifindex, devices)
        ends = [device for device in stack.values() if device.kind not in MASTER_KINDS and not _lower(device)]
        if not uplinks.isdisjoint(stack) or not all(_is_nic(end) or _is_pair(end) for end in ends):
            continue
        if any(map(_is_nic, ends)):
            nics.append(ifindex)
        elif devices[ifindex].kind == "bridge":
            bridges.append(ifindex)
        # If the node is a container, a NIC is a veth like a pod's. Only a complete pod list tells them apart.
        elif is_container and desired.complete and ifindex not in _pod_routes(desired, topology):
            nics.append(ifindex)
    return OtherLinks(nics=tuple(nics), bridges=tuple(bridges))


def _routed(desired: DesiredState, topology: Topology) -> set[int]:
    by_rule = {way_out.device for routed in desired.routing for way_out in routed.exits}
    named = (ifindex for ifindex, device in topology.devices.items() if device.name in by_rule)
    return {*topology.routes.network_devices(), *named}


def stack_of(top: int, devices: Mapping[int, Device]) -> dict[int, Device]:
    """Return a device and all those whose wire it uses.

    These are more than the devices whose qdiscs its packets pass: an InfiniBand partition skips that of its parent.
    """
    stack: dict[int, Device] = {}
    pending = {top}
    while pending:
        ifindex = pending.pop()
        stack[ifindex] = device = devices.get(ifindex, Device(name="", kind="unknown"))
        ports = (port for port, other in devices.items() if other.master == ifindex)
        pending |= {*(ports if device.kind in MASTER_KINDS else ()), _lower(device)} - {0} - stack.keys()
    return stack


def _lower(device: Device) -> int:
    return 0 if device.kind in POD_KINDS else device.lower  # these report their peer instead


def _is_nic(device: Device) -> bool:
    return link_kinds.is_nic(device.kind, device.lower) and not device.is_loopback


def _is_pair(device: Device) -> bool:
    return device.peer_namespace is not None


def _pod_routes(desired: DesiredState, topology: Topology) -> Iterator[int | None]:
    for address in (address for pod in desired.pods for address in pod.addresses):
        try:
            yield topology.routes.device(address)
        except ValueError:  # reported as bad-address
            continue
