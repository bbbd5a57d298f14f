"""Divide the host's connections among receivers, in the same way as the backends divide them among classes.

A receiver's bound follows its due in its level, so what shares a class must share a receiver. For example, with
`node.hostIngress: auto`:

    containerd, from port 443         host:downloads, in L1
    containerd, from port 8443        host:unshaped
    the kernel's NFS client           host:unshaped
    a host-network pod in L2          that pod, in L2
    k3s.service, from port 443        host:unshaped, because the backends count the unit as critical
    k3s.service, from etcd's port     left alone
    kubelet.service                   left alone
"""

from __future__ import annotations

from collections.abc import Set
from typing import Final

from netqos.engine.node.critical import has_runtime
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID, downloads_level, is_shaped
from netqos.model.host_receivers import ANY_CGROUP, UNSHAPED_UID, HostReceivers, Service
from netqos.model.ids import PodUid
from netqos.model.windows import Group

_CONTROL_PLANE: Final = tuple(
    f"kube-system/{name}-" for name in ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
)
"""How the names of the control plane's static pods begin."""


def host_receivers(desired: DesiredState, pods: Set[PodUid], *, has_host: bool) -> HostReceivers:
    """Choose the receivers. Of the host-network workloads that have a class, only those in `pods` become one.

    Without `has_host`, the rest of the host is left alone.
    """
    # The process behind a tun device may carry the pods' traffic over TCP, which would then be bounded twice.
    has_host = has_host and not any(tunnel.kind == "tun" for tunnel in desired.tunnels)
    level = downloads_level(desired)
    unshaped = UNSHAPED_UID if has_host else None
    pulls = DOWNLOADS_UID if has_host and level is not None else unshaped
    owners = _owners(ANY_CGROUP, pulls=pulls, others=unshaped if desired.has_only_pulls else pulls)
    for pod in desired.pods:
        if not pod.host_network or pod.cgroup_id is None:
            continue
        if _is_control_plane(pod):
            owners |= _owners(pod.cgroup_id, pulls=None, others=None)
        elif is_shaped(pod, desired):
            owners |= {(pod.cgroup_id, service): pod.uid if pod.uid in pods else None for service in Service}
        else:
            owners |= _owners(pod.cgroup_id, pulls=unshaped, others=unshaped)
    for path, number in desired.critical_cgroups:
        receiver = unshaped if has_runtime(path) else None
        owners |= _owners(number, pulls=receiver, others=receiver)

    groups = {pod.uid: Group.of(pod.level) for pod in desired.pods} | {UNSHAPED_UID: Group.HOST}
    if level is not None:
        groups[DOWNLOADS_UID] = Group.of(level)
    used = {uid: groups[uid] for uid in owners.values() if uid is not None}
    return HostReceivers(groups=used, owners=owners if used else {})


def _owners(
    cgroup_id: int, *, pulls: PodUid | None, others: PodUid | None
) -> dict[tuple[int, Service], PodUid | None]:
    """Spare the control plane by its ports too, because it may run in any unit, such as the runtime's."""
    return {
        (cgroup_id, Service.PULL): pulls,
        (cgroup_id, Service.OTHER): others,
        (cgroup_id, Service.CONTROL): None,
    }


def _is_control_plane(pod: DesiredPod) -> bool:
    return pod.name.startswith(_CONTROL_PLANE)
