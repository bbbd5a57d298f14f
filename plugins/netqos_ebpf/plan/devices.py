"""Lay out the programs, lookups and qdiscs of the pods' devices."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from netqos.backend.coverage import INGRESS_PARTLY_COVERED
from netqos.backend.identity import subject_of
from netqos.backend.new_devices import NewDevices
from netqos.model.desired import DesiredState
from netqos.model.health import Finding, info, warning
from netqos.model.levels import Direction
from netqos.model.pod_networks import CALICO_EBPF
from netqos_ebpf.kernel.values import Mode, Program
from netqos_ebpf.plan.locations import Locations
from netqos_ebpf.plan.objects import (
    PRESENT,
    DeviceKey,
    FqDeviceKey,
    HookKey,
    IngressPlace,
    Key,
    Layout,
    Network,
    Observed,
    QdiscKey,
)
from netqos_ebpf.plan.options import Options
from netqos_ebpf.plan.queues import QueuePlanner


def add_devices(desired: DesiredState, locations: Locations, options: Options, queues: QueuePlanner) -> None:
    """Add the programs and lookups of the pod devices to the layout."""
    layout = queues.layout
    network = queues.observed.network
    for ifindex, slots in sorted(locations.slots.items()):
        subjects = [subject_of(layout.pods[slot]) for slot in slots]
        if len(slots) == 1 and ifindex not in locations.shared:
            layout.add(DeviceKey(ifindex), next(iter(slots)), *subjects)
        layout.add(HookKey(ifindex, Program.FROM_POD), PRESENT, *subjects)
        if options.pod_namespaces is not None and ifindex in network.peers:
            namespace, peer = network.peers[ifindex]
            layout.add(HookKey(peer, Program.IN_POD, namespace), PRESENT, *subjects)
        # Also beside the program inside the pod, which cannot recognise a packet whose tag was erased on its way.
        layout.add(HookKey(ifindex, Program.TO_POD), PRESENT, *subjects)
        if layout.modes.get(Direction.RX) is Mode.EDT:
            _add_fq(ifindex, subjects, queues)
    _add_bridges(locations, queues.observed, layout)
    if desired.limits_within_node:
        _add_local_limits(locations, queues)
    layout.ingress_places = _ingress_places(locations, options, network, layout)
    layout.findings += _unseen_redirects(queues.observed, layout)
    if any(network.devices[ifindex].kind == "netkit" for ifindex in locations.slots):
        layout.findings += _netkit_gaps(desired)
    if desired.pod_network == CALICO_EBPF:
        layout.findings += _rules_before_calicos_nat(layout)
    layout.findings += [
        info(
            "source-not-verified",
            network.device_name(ifindex),
            "its workloads are identified by address; one that spoofs another's gets that one's level and limits",
            hint="drop CAP_NET_RAW from untrusted containers",
        )
        for ifindex, slots in sorted(locations.gateways.items())
        if len(slots) > 1
    ]


def withhold_qdiscs(new: NewDevices, observed: Observed, layout: Layout) -> None:
    """Remove from the layout whatever would add a qdisc while a pod is being set up. A tcx link needs none."""
    network = observed.network
    keys = dict[Key, int]()
    for ifindex in new.unfinished:
        keys[QdiscKey(ifindex)] = ifindex
        if observed.needs_clsact:
            keys |= {HookKey(ifindex, program): ifindex for program in (Program.FROM_POD, Program.TO_POD)}
    if observed.needs_clsact:
        # Kata Containers adds an `ingress` qdisc inside the pod, after the chain has ended.
        for ifindex in (new.unfinished | new.starting) & network.peers.keys():
            namespace, peer = network.peers[ifindex]
            keys[HookKey(peer, Program.IN_POD, namespace)] = ifindex
    withheld = {
        key: ifindex for key, ifindex in keys.items() if key in layout.specs and key not in observed.specs
    }
    for key in withheld:
        del layout.specs[key]
        if isinstance(key, QdiscKey):
            layout.specs.pop(FqDeviceKey(key.ifindex), None)
    layout.withheld = frozenset(withheld.values())
    # An fq on which no pod depends only improves on holding or dropping its packets.
    unshaped = {
        ifindex for key, ifindex in withheld.items() if isinstance(key, HookKey) or layout.concerns[key]
    }
    layout.findings += new.findings(unshaped, network)


def _add_bridges(locations: Locations, observed: Observed, layout: Layout) -> None:
    """Tag packets again on a pods' bridge whose ports have foreign programs. After NAT, nothing shows their pod."""
    for bridge in locations.gateways:
        ports = {ifindex for ifindex, device in observed.network.devices.items() if device.master == bridge}
        if ports <= locations.slots.keys() and not ports.isdisjoint(observed.shared_ingress):
            layout.add(HookKey(bridge, Program.FROM_POD), PRESENT)


def _add_local_limits(locations: Locations, queues: QueuePlanner) -> None:
    """Let traffic between pods wait on the receiver's device."""
    layout = queues.layout
    receivers = {
        ifindex
        for ifindex, slots in locations.slots.items()
        if any(layout.pods[slot].limits_bps.rx for slot in slots)
    }
    if any(pod.limits_bps.tx and pod.addresses for pod in layout.pods.values()):
        receivers.update(locations.slots, locations.pairs)
    for ifindex in sorted(receivers):
        layout.add(HookKey(ifindex, Program.TO_POD), PRESENT)
        # Without fq, the packets above the limit are dropped.
        if Mode.EDT in layout.modes.values() and queues.obstacle(ifindex) is None:
            queues.add(ifindex)


def _ingress_places(
    locations: Locations, options: Options, network: Network, layout: Layout
) -> dict[int, IngressPlace]:
    """Return the place of each slot that has a device. Among shared devices, only the address tells a pod's own."""
    outside = IngressPlace.HOST if options.pod_namespaces is None else IngressPlace.UNLISTED
    places = {slot: outside for slots in locations.slots.values() for slot in slots}
    if options.pod_namespaces is not None:
        listed = {
            slot for ifindex, slots in locations.slots.items() if ifindex in network.peers for slot in slots
        }
        unlisted = {
            address
            for ifindex, addresses in network.peer_addresses.items()
            if ifindex not in network.peers
            for address in addresses
        }
        places |= {
            slot: IngressPlace.POD for slot in listed if unlisted.isdisjoint(layout.pods[slot].addresses)
        }
    return places


def _unseen_redirects(observed: Observed, layout: Layout) -> list[Finding]:
    """Report the uplinks whose foreign program may skip the pods' devices, if the traffic would not show that."""
    places = set(layout.ingress_places.values())
    if observed.network.counts_peer_redirects or places.isdisjoint(
        {IngressPlace.HOST, IngressPlace.UNLISTED}
    ):
        return []
    return [
        warning(
            "ebpf-ingress-may-bypass",
            layout.uplinks[ifindex],
            "a foreign program runs on the uplink's ingress; packets that it hands to pods with bpf_redirect_peer, as "
            "eBPF host routing does, are not shaped, and a kernel before 6.7 does not count them",
            hint="unless `netqosctl pods` shows the pods as verified, set backendOptions.ebpf.podNamespaces to the "
            "folder of their namespaces, usually /run/netns",
        )
        for ifindex in sorted(observed.shared_ingress.intersection(layout.uplinks))
    ]


def _netkit_gaps(desired: DesiredState) -> Iterator[Finding]:
    """Report what needs the program on a pod's device, which the CNI's netkit programs skip."""
    subject = "backend ebpf"
    hint = "use veth pairs for pods (Cilium: bpf.datapathMode=veth)"
    yield info(
        "source-not-verified",
        subject,
        "pods on netkit devices are classified on the uplink, where one with CAP_NET_ADMIN can choose its class",
        hint="drop CAP_NET_ADMIN from untrusted containers",
    )
    if desired.limits_within_node:
        message = "limits.withinNode has no effect on pods with netkit devices"
        yield warning("within-node-ignored", subject, message, hint=hint)


def _rules_before_calicos_nat(layout: Layout) -> list[Finding]:
    """Note the pods with ingress rules. Calico's program runs after netqos's on the pod's device."""
    return [
        info(
            INGRESS_PARTLY_COVERED,
            subject_of(pod),
            "its ingress rules do not match a Service's address or port, because Calico restores these in a reply "
            "only after the rules have been applied",
            hint="match the addresses or the port of the Service's backends",
        )
        for pod in layout.pods.values()
        if pod.addresses and any(rule.matches for rule in pod.rules.rx)
    ]


def _add_fq(ifindex: int, subjects: Collection[str], queues: QueuePlanner) -> None:
    obstacle = queues.obstacle(ifindex)
    if obstacle is None:
        queues.add(ifindex, *subjects)
        return
    queues.layout.findings += [
        warning(
            "not-enforced-ingress",
            subject,
            f"not enforced: its ingress; {obstacle.reason}",
            hint=obstacle.hint,
        )
        for subject in subjects
    ]
