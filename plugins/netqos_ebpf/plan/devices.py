"""Find the devices through which workloads are reached, and lay out their programs.

A device that leads to one workload alone identifies its packets, so a forged source address changes nothing. On a
bridge, and where the CNI keeps no route to a pod's device (Cilium), the programs go on every candidate device and
identify packets by address.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import Final

from netqos.linux.topology import exits
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info, warning
from netqos.model.ids import TUNNELS
from netqos.model.levels import Direction, Level
from netqos_ebpf.kernel.values import Mode, Program
from netqos_ebpf.plan.objects import PRESENT, DeviceKey, HookKey, IngressPlace, Layout, Network, subject_of
from netqos_ebpf.plan.options import Options
from netqos_ebpf.plan.queues import QueuePlanner

_SIBLING_KINDS: Final = frozenset({"macvlan", "macvtap", "ipvlan", "ipvtap"})
_PAIR_KINDS: Final = frozenset({"veth", "netkit"})


@dataclass(slots=True)
class _Locations:
    """The slots behind each device, and behind each routed device that several may share (`gateways`).

    A device is `shared` unless only host routes lead to it.
    """

    slots: dict[int, dict[int, None]] = field(default_factory=dict)
    shared: set[int] = field(default_factory=set)
    gateways: dict[int, set[int]] = field(default_factory=dict)


def add_devices(desired: DesiredState, options: Options, queues: QueuePlanner) -> None:
    """Add the programs and lookups of the pod devices to the layout, and report workloads that have no device."""
    layout, network = queues.layout, queues.observed.network
    found = _locate(desired, network, layout)
    for ifindex, slots in sorted(found.slots.items()):
        subjects = [subject_of(layout.pods[slot]) for slot in slots]
        if len(slots) == 1 and ifindex not in found.shared:
            layout.add(DeviceKey(ifindex), next(iter(slots)), *subjects)
        layout.add(HookKey(ifindex, Program.FROM_POD), PRESENT, *subjects)
        if options.pod_namespaces is not None and ifindex in network.peers:
            namespace, peer = network.peers[ifindex]
            layout.add(HookKey(peer, Program.IN_POD, namespace), PRESENT, *subjects)
        else:
            layout.add(HookKey(ifindex, Program.TO_POD), PRESENT, *subjects)
        if layout.modes.get(Direction.RX) is Mode.EDT:
            _add_fq(ifindex, subjects, queues)
    layout.ingress_places = _ingress_places(found, options, network, layout)
    if foreign := sorted(queues.observed.shared_ingress.intersection(layout.uplinks)):
        layout.findings += _redirects([layout.uplinks[one] for one in foreign], desired, options, layout)
    layout.findings += [
        info(
            "source-not-verified",
            network.device_name(ifindex),
            "its workloads are identified by address; one that spoofs another's gets that one's level and limits",
            hint="drop CAP_NET_RAW from untrusted containers",
        )
        for ifindex, slots in sorted(found.gateways.items())
        if len(slots) > 1
    ]


def _ingress_places(
    found: _Locations, options: Options, network: Network, layout: Layout
) -> dict[int, IngressPlace]:
    """Return the place of each slot that has a device. Among shared devices, only the address tells a pod's own."""
    outside = IngressPlace.HOST if options.pod_namespaces is None else IngressPlace.UNLISTED
    places = {slot: outside for slots in found.slots.values() for slot in slots}
    if options.pod_namespaces is not None:
        listed = {
            slot for ifindex, slots in found.slots.items() if ifindex in network.peers for slot in slots
        }
        places |= {
            slot: IngressPlace.POD
            for slot in listed
            if network.unlisted_addresses.isdisjoint(layout.pods[slot].addresses)
        }
    return places


def _redirects(
    uplinks: Collection[str], desired: DesiredState, options: Options, layout: Layout
) -> Iterator[Finding]:
    """Report the pods whose ingress program a foreign program on `uplinks` may skip.

    netqos cannot read that program, so it does not claim to enforce their ingress.
    """
    reason = f"a foreign program on {', '.join(uplinks)} may skip the pod's host-side device"
    if options.pod_namespaces is None:
        hint = (
            "set backendOptions.ebpf.podNamespaces, usually to /run/netns, to shape ingress inside the pods"
        )
        message = (
            "a foreign program runs on its ingress; packets that it hands to pods with bpf_redirect_peer, as "
            "Cilium's and Calico's eBPF host routing do, are not shaped"
        )
        yield from (warning("ebpf-ingress-may-bypass", one, message, hint=hint) for one in uplinks)
        reason += ", and podNamespaces is not set"
    else:
        hint = "set backendOptions.ebpf.podNamespaces to the folder in which the container runtime mounts namespaces"
        reason += f", and the pod's namespace is not in podNamespaces ({options.pod_namespaces})"
    for slot, place in layout.ingress_places.items():
        if place is not IngressPlace.POD:
            yield replace(_no_ingress(layout.pods[slot], reason, desired), hint=hint)


def _locate(desired: DesiredState, network: Network, layout: Layout) -> _Locations:
    uplinks = frozenset(one.index for one in desired.uplinks)
    host_routes = {address for address, _device in network.routes.hosts()}
    found, candidates = _Locations(), dict[int, Collection[int]]()
    for slot, pod in layout.pods.items():
        problems = [] if pod.addresses else [_no_ingress(pod, "it receives on the host network", desired)]
        for address in pod.addresses:
            routed = network.routes.device(address) or 0
            if problem := _unreachable(pod, address, routed, desired=desired, network=network):
                problems.append(problem)
                continue
            if routed not in candidates:
                candidates[routed] = _candidates(routed, uplinks, network)
            for ifindex in candidates[routed]:
                found.slots.setdefault(ifindex, {})[slot] = None
            if routed not in candidates[routed] or address not in host_routes:
                found.shared.update(candidates[routed])
                found.gateways.setdefault(routed, set()).add(slot)
        layout.findings += problems[:1]
    return found


def _candidates(routed: int, uplinks: frozenset[int], network: Network) -> Collection[int]:
    """Return the devices that may deliver the packets routed to a device."""
    device = network.devices[routed]
    if device.kind in _PAIR_KINDS and device.peer_namespace is None:  # such as cilium_host
        pairs = [
            ifindex
            for ifindex, one in network.devices.items()
            if one.kind in _PAIR_KINDS and one.peer_namespace is not None
            if uplinks.isdisjoint((ifindex, one.master))
        ]
        return pairs or [routed]
    return exits(routed, network.devices, uplinks=uplinks)


def _unreachable(
    pod: DesiredPod, address: str, routed: int, *, desired: DesiredState, network: Network
) -> Finding | None:
    """Report an address whose route does not lead to a pod device."""
    device = network.devices.get(routed)
    if device is None:
        return _no_ingress(pod, f"{address} has no route in the main table", desired)
    if device.kind in _SIBLING_KINDS or any(one.index == routed for one in desired.uplinks):
        return warning(
            "not-enforced-bypass",
            subject_of(pod),
            f"not enforced: this node reaches {address} by {device.name}, so the pod has no device of its own on the "
            "host (macvlan, ipvlan or a dedicated NIC); only what it sends through an uplink is shaped",
            hint="use a pod network with veth pairs, see docs/networks.md",
        )
    if device.is_loopback or device.kind in TUNNELS:
        return _no_ingress(pod, f"{address} is routed through {device.name}", desired)
    return None


def _no_ingress(pod: DesiredPod, reason: str, desired: DesiredState) -> Finding:
    """Warn if a level, limit or rule is lost. Host traffic counts as L0, so an L0 host-network pod loses nothing."""
    keeps_level = desired.directions.rx.levels is None or (pod.host_network and pod.level is Level.L0)
    severity = info if keeps_level and not pod.is_held(Direction.RX) else warning
    return severity("not-enforced-ingress", subject_of(pod), f"not enforced: its ingress; {reason}")


def _add_fq(ifindex: int, subjects: Collection[str], queues: QueuePlanner) -> None:
    obstacle = queues.obstacle(ifindex)
    if obstacle is None:
        queues.add(ifindex, *subjects)
        return
    queues.layout.findings += [
        warning(
            "not-enforced-ingress", one, f"not enforced: its ingress; {obstacle.reason}", hint=obstacle.hint
        )
        for one in subjects
    ]
