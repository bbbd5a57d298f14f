"""Expand the patterns in `node.uplinks`, and recognise devices that a pattern or routing rule must not select."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase

from netqos.host.network.stacking import carriers
from netqos.linux.network.link_kinds import (
    HARDWARE_KINDS,
    INTERNAL_KINDS,
    OVS,
    POD_KINDS,
    SWITCH_KINDS,
    TUNNELS,
)
from netqos.linux.network.links import IFF_LOOPBACK, IFF_UP, Link
from netqos.model.pod_networks import CALICO_EBPF, CILIUM, OPEN_VSWITCH

_CNI_NAME = re.compile(
    r"cilium_.*|lxc.*|cali.*|bpf(in|out)\.cali|antrea-.*|ovn-k8s-.*|ovn0|kube-.*|cni\d+|docker\d+|weave"
    r"|(veth|eni|azv|gke|vlan)[0-9a-f]{7,}"
)
"""A CNI's gateway devices and the host ends of pods' veth pairs. The kind alone does not identify them: the uplink of
a node that runs in a container is a veth too.
"""

_PARAVIRTUAL_DRIVERS = frozenset({"vmxnet3", "hv_netvsc", "virtio_net", "vif", "ibmveth"})
"""The NICs of VMware, Hyper-V, KVM, Xen and PowerVM. Their speed is a number that the hypervisor does not enforce."""


def is_external(link: Link) -> bool:
    """Check that a device is neither loopback, dummy, IFB, a tunnel nor a CNI's own device."""
    if link.flags & IFF_LOOPBACK or link.kind in TUNNELS or link.kind in INTERNAL_KINDS:
        return False
    return link.kind in HARDWARE_KINDS or _CNI_NAME.fullmatch(link.name) is None


def is_paravirtual(link: Link, known: Mapping[int, Link], driver: Callable[[str], str]) -> bool:
    """Check whether a link is a paravirtual NIC, or a bond or VLAN on only such NICs. `driver` takes a name."""
    if driver(link.name) in _PARAVIRTUAL_DRIVERS:
        return True
    below = [known[index] for index in carriers(link, known) if index in known]
    nics = [other for other in below if other.kind in HARDWARE_KINDS and not _is_paired_vf(other, known)]
    return bool(nics) and all(driver(nic.name) in _PARAVIRTUAL_DRIVERS for nic in nics)


def is_multiqueue(link: Link, known: Mapping[int, Link], tx_queues: Callable[[str], int | None]) -> bool:
    """Check whether a link's NIC, or one of them, has several active TX queues. `tx_queues` takes a name.

    A bond's own queues say nothing about its members'. A veth is the NIC of a node in a container, but below a bridge
    it may be a pod's.
    """
    below = [known[index] for index in carriers(link, known) if index in known]
    nics = [
        device
        for device in (link, *below)
        if device.kind in HARDWARE_KINDS
        or (device.kind in POD_KINDS and (device is link or device.slave_kind not in SWITCH_KINDS))
    ]
    return any((tx_queues(nic.name) or 1) > 1 for nic in nics)


def _is_paired_vf(link: Link, known: Mapping[int, Link]) -> bool:
    """Check for a device whose master is a NIC, as with Azure's VF (`netvsc_vf_join` in the kernel's netvsc_drv.c).

    The host can remove the VF at any time, and only the synthetic device sees all the traffic.
    """
    return link.master in known and not known[link.master].kind


def pod_network(link: Link) -> str:
    """Name the software that forwards pod traffic past nftables, if this device shows one.

    Open vSwitch counts only with a pod's veth or a CNI's gateway, because a host may use it for other purposes.
    """
    if link.name == "cilium_host":
        return CILIUM
    if link.name == "bpfin.cali":  # Felix deletes it when it leaves that mode
        return CALICO_EBPF
    is_pod_port = link.slave_kind == OVS and link.kind == "veth" and link.peer_namespace is not None
    is_gateway = link.kind == OVS and not is_external(link)
    return OPEN_VSWITCH if is_pod_port or is_gateway else ""


def is_pattern(name: str) -> bool:
    """Check for the wildcards `*`, `?` and `[`."""
    return any(wildcard in name for wildcard in "*?[")


def expand(pattern: str, links: Sequence[Link]) -> list[Link]:
    """Select the devices that match, are administratively up and lead outside, in name order.

    Where one match carries another (`eth0` and its VLAN `eth0.7`), only the carrier is selected.
    A VF stands for the synthetic device that it is paired with.
    """
    known = {link.index: link for link in links}
    named = (link for link in links if fnmatchcase(link.name, pattern))
    devices = (known[link.master] if _is_paired_vf(link, known) else link for link in named)
    matches = {link.index: link for link in devices if link.flags & IFF_UP and is_external(link)}
    selected = (link for link in matches.values() if matches.keys().isdisjoint(carriers(link, known)))
    return sorted(selected, key=lambda link: link.name)
