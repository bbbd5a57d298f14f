"""Find the addresses of pods' secondary veth pairs, which Kubernetes does not list.

EKS gives an IPv6 pod a second veth pair with an address from 169.254.172.0/22 for IPv4 egress. The kernel reports the
network namespace of each veth's peer (IFLA_LINK_NETNSID), so two pairs that end in one namespace belong to one pod.
Only the node's own devices and routes are consulted: a pod cannot claim an address this way.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from netqos.linux.network.topology import Topology
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, info

_NAMED = 3


def with_addresses(desired: DesiredState, observed: Topology) -> tuple[DesiredState, tuple[Finding, ...]]:
    """Add to each pod the addresses that the node routes to other veth pairs into the pod's namespace."""
    namespaces = _shared_namespaces(desired, observed)
    if not namespaces:
        return desired, ()
    routed: dict[int, dict[str, int]] = {}
    for address, device in observed.routes.hosts():
        if device in namespaces:
            routed.setdefault(namespaces[device], {})[address] = device
    owners = {address: pod for pod in desired.pods for address in pod.addresses}
    extra: dict[str, tuple[str, ...]] = {}
    for devices in routed.values():
        extra |= _unlisted(devices, owners)
    if not extra:
        return desired, ()
    pods = tuple(
        replace(pod, addresses=(*pod.addresses, *extra[pod.uid])) if pod.uid in extra else pod
        for pod in desired.pods
    )
    named = [f"{pod.name} ({', '.join(extra[pod.uid])})" for pod in pods if pod.uid in extra]
    return replace(desired, pods=pods), (_finding(named),)


def _shared_namespaces(desired: DesiredState, observed: Topology) -> dict[int, int]:
    """Map devices to their peer's namespace, where several lead there and none of them is an uplink."""
    devices: dict[int, list[int]] = {}
    for ifindex, device in observed.devices.items():
        if device.peer_namespace is not None:
            devices.setdefault(device.peer_namespace, []).append(ifindex)
    uplinks = {uplink.index for uplink in desired.uplinks}
    return {
        ifindex: namespace
        for namespace, ifindexes in devices.items()
        if len(ifindexes) > 1 and uplinks.isdisjoint(ifindexes)
        for ifindex in ifindexes
    }


def _unlisted(devices: Mapping[str, int], owners: Mapping[str, DesiredPod]) -> dict[str, tuple[str, ...]]:
    """Assign the addresses on a namespace's unlisted devices to its pod, unless several workloads share it."""
    listed = {address: device for address, device in devices.items() if address in owners}
    uids = {owners[address].uid for address in listed}
    unlisted_addresses = tuple(
        sorted(address for address, device in devices.items() if device not in listed.values())
    )
    return {uids.pop(): unlisted_addresses} if unlisted_addresses and len(uids) == 1 else {}


def _finding(pods: Iterable[str]) -> Finding:
    listed = list(pods)
    more = f" and {len(listed) - _NAMED} more" if len(listed) > _NAMED else ""
    return info(
        "secondary-addresses",
        "pods",
        f"traffic on a second interface counts towards the pod's level and limits: {', '.join(listed[:_NAMED])}{more}",
    )
