"""Find the devices through which workloads are reached, and report the workloads that have none.

A device that leads to one workload alone identifies its packets, so a forged source address changes nothing. A host
route shows such a device. Where the CNI keeps none (Cilium), the addresses in the namespace behind the device do. On a
bridge, every port is a candidate, and packets are identified by address. A pod that the node reaches through a NIC, or
through an ipvlan or macvlan device, is a sibling of the host: it has no device there.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import cast

from netqos.backend import other_links
from netqos.backend.identity import subject_of
from netqos.backend.new_devices import NewDevices
from netqos.linux.network import link_kinds, pod_devices
from netqos.linux.network.link_kinds import KERNEL_TUNNELS, OVS, POD_KINDS, SIBLING_KINDS
from netqos.linux.network.topology import Device, exits
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info, warning
from netqos.model.ids import WORKLOAD_PREFIX
from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import Slot, Tunnel, Uplink
from netqos_ebpf.plan.objects import AddressKey, DeviceKey, Layout, Network, Observed, SlotKey, UplinkKey


@dataclass(slots=True)
class Locations:
    """The slots behind each device, and behind each routed device that several may share (`gateways`).

    A `shared` device may also lead to others than its slots. `siblings` gives the addresses of each slot that have
    no device, and the device of their route. `pairs` are all devices that may be a pod's, with their peer namespace.
    """

    pairs: dict[int, int]
    slots: dict[int, dict[int, None]] = field(default_factory=dict)
    shared: set[int] = field(default_factory=set)
    gateways: dict[int, set[int]] = field(default_factory=dict)
    siblings: dict[int, dict[str, int]] = field(default_factory=dict)

    def add(self, slot: int, devices: Collection[int], *, gateway: int | None) -> None:
        """Record a slot's devices. With a `gateway`, only the address tells which packets are the slot's."""
        for ifindex in devices:
            self.slots.setdefault(ifindex, {})[slot] = None
        if gateway is not None:
            self.shared.update(devices)
            self.gateways.setdefault(gateway, set()).add(slot)


def locate(desired: DesiredState, observed: Observed, layout: Layout, new: NewDevices) -> Locations:
    """Return the devices of the layout's pods, and add a finding for each pod that they do not fully cover."""
    network = observed.network
    uplinks = frozenset(uplink.index for uplink in desired.uplinks)
    host_routes = {address for address, _device in network.routes.hosts()}
    pairs = _pod_pairs(desired, observed, uplinks)
    own = _behind_gateways(pairs, observed, layout)
    unclaimed = sorted(set(pairs).difference(*own.values()))
    locations = Locations(pairs)
    ports = dict[int, Collection[int]]()
    for slot, pod in layout.pods.items():
        problems = list[Finding]()
        for address in pod.addresses:
            routed = network.routes.device(address) or 0
            if problem := _unreachable(pod, address, routed, desired=desired, network=network):
                problems.append(problem)
                continue
            device = network.devices[routed]
            if routed in uplinks or _leads_to_sibling(device, pod):
                locations.siblings.setdefault(slot, {})[address] = routed
                continue
            if pairs and _is_gateway(device):
                devices: Collection[int] = own.get(slot) or unclaimed
                is_exclusive = slot in own
            else:
                if routed not in ports:
                    ports[routed] = exits(routed, network.devices, uplinks=uplinks)
                devices = ports[routed]
                is_exclusive = routed in devices and address in host_routes
            locations.add(slot, devices, gateway=None if is_exclusive else routed)
            if not devices and device.kind in POD_KINDS:
                problems.append(no_ingress(pod, f"no pod device behind {device.name} has {address}", desired))
        layout.findings += problems[:1]
    # Where the CNI keeps no host routes, any pair beside its pods' may belong to a pod that is not known yet.
    unrouted = (ifindex for ifindex in unclaimed if own and not _is_bridge_port(ifindex, network))
    for ifindex in (*sorted(new.unknown & pairs.keys()), *unrouted):
        locations.slots.setdefault(ifindex, {})
    return locations


def _is_bridge_port(ifindex: int, network: Network) -> bool:
    master = network.devices.get(network.devices[ifindex].master) if ifindex in network.devices else None
    return master is not None and master.kind == "bridge"


def _leads_to_sibling(device: Device, pod: DesiredPod) -> bool:
    """Check a route's device. A workload behind a NIC may be a machine that the node routes for, but a pod cannot."""
    return device.kind in SIBLING_KINDS or (
        link_kinds.leads_out(device.kind, device.lower) and not pod.uid.startswith(WORKLOAD_PREFIX)
    )


def _pod_pairs(desired: DesiredState, observed: Observed, uplinks: Collection[int]) -> dict[int, int]:
    """Return the peer namespace of each pod device, except the ports of a bridge that is itself an uplink.

    If the node is a container, its other NICs are pairs too. A pod's programs there would make their packets look like
    traffic within the node. Only a complete pod list shows such a NIC, so until then the earlier result counts.
    """
    network = observed.network
    nics = set(other_links.find(desired, network).nics)
    if not desired.complete:
        nics.update(
            key.ifindex
            for key, spec in observed.specs.items()
            if isinstance(key, UplinkKey) and cast("Uplink", spec).tunnel is Tunnel.OTHER_NIC
        )
    # The node can also route a network through a pod, such as a VPN gateway.
    addresses = {address for pod in desired.pods if not pod.host_network for address in pod.addresses}
    nics = {nic for nic in nics if addresses.isdisjoint(network.peer_addresses.get(nic, ()))}
    below = (ifindex for nic in nics for ifindex in other_links.stack_of(nic, network.devices))
    outward = {*uplinks, *(ifindex for ifindex in below if not _is_bridge_port(ifindex, network))}
    pairs = pod_devices.pod_pairs(network.devices, outward)
    return {
        ifindex: peer for ifindex, peer in pairs.items() if network.devices[ifindex].master not in uplinks
    }


def _is_gateway(device: Device) -> bool:
    # Behind a device such as cilium_host or ovn-k8s-mp0, the CNI forwards by itself.
    return (device.kind in POD_KINDS or device.kind == OVS) and device.peer_namespace is None


def _behind_gateways(pairs: dict[int, int], observed: Observed, layout: Layout) -> dict[int, tuple[int, ...]]:
    """Return the devices of each slot that has its own. The pinned maps hold the earlier result."""
    network = observed.network
    specs = observed.specs
    if not any(map(_is_gateway, network.devices.values())):
        return {}
    pods = {slot: pod.addresses for slot, pod in layout.pods.items() if pod.addresses}
    unchanged: dict[int, list[int]] = {
        number: []
        for number, slot in observed.slots.items()
        if number in pods and slot.owner == cast("Slot", layout.specs[SlotKey(number)]).owner
        if all(specs.get(AddressKey(address)) == number for address in pods[number])
    }
    for ifindex in pairs:
        if (number := cast("int", specs.get(DeviceKey(ifindex)))) in unchanged:
            unchanged[number].append(ifindex)
    routed = dict(network.routes.hosts())
    return pod_devices.bind(pods, pairs, routed=routed, earlier=unchanged, behind=network.peer_addresses)


def _unreachable(
    pod: DesiredPod, address: str, routed: int, *, desired: DesiredState, network: Network
) -> Finding | None:
    """Report an address whose route leads neither to a pod device nor to an uplink."""
    device = network.devices.get(routed)
    if device is None:
        return no_ingress(pod, f"{address} has no route in the main table", desired)
    if device.is_loopback or device.kind in KERNEL_TUNNELS:
        return no_ingress(pod, f"{address} is routed through {device.name}", desired)
    return None


def no_ingress(pod: DesiredPod, reason: str, desired: DesiredState) -> Finding:
    """Warn if a level, limit or rule is lost."""
    severity = info if desired.directions.rx.levels is None and not pod.is_held(Direction.RX) else warning
    return severity("not-enforced-ingress", subject_of(pod), f"not enforced: its ingress; {reason}")
