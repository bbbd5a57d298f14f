"""Divide the host's connections among receivers, in the same way as the backends divide them among classes.

A receiver's bound follows its due in its level, so what shares a class must share a receiver. For example, with
`node.hostIngress: auto`:

    containerd, from port 443         host:downloads, in L1
    containerd, from port 8443        the rest of the host
    the kernel's NFS client           the rest of the host
    a host-network pod in L2          that pod
    k3s.service, from port 443        the rest of the host, because the backends count the unit as critical
    k3s.service, from etcd's port     left alone
    kubelet.service                   left alone
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from netqos.engine.node.critical import has_runtime
from netqos.engine.windows.receivers import Receiver
from netqos.model.desired import DesiredState
from netqos.model.host_ingress import DOWNLOADS_UID, downloads_level, is_shaped
from netqos.model.host_receivers import ANY_CGROUP, Owners, PortKind
from netqos.model.ids import PodUid
from netqos.model.windows import REST_OF_HOST_UID

_CONTROL_PLANE: Final = tuple(
    f"kube-system/{name}-" for name in ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
)
"""How the names of the control plane's static pods begin."""


def host_owners(desired: DesiredState, receivers: Mapping[PodUid, Receiver]) -> Owners:
    """Give each of the host's connections to one of the receivers, or to none."""
    if REST_OF_HOST_UID not in receivers:
        return {}
    pulls = REST_OF_HOST_UID if downloads_level(desired) is None else DOWNLOADS_UID
    owners = _host(ANY_CGROUP, pulls=pulls, others=REST_OF_HOST_UID if desired.has_only_pulls else pulls)
    for pod in desired.pods:
        if not pod.host_network or pod.cgroup_id is None:
            continue
        if pod.name.startswith(_CONTROL_PLANE):
            owners |= _host(pod.cgroup_id, pulls=None, others=None)
        elif is_shaped(pod, desired):
            receiver = receivers.get(pod.uid)
            is_followed = receiver is not None and not receiver.exclusion and not receiver.is_service
            uid = pod.uid if is_followed else None
            owners |= _host(pod.cgroup_id, pulls=uid, others=uid)
        else:
            owners |= _host(pod.cgroup_id, pulls=REST_OF_HOST_UID, others=REST_OF_HOST_UID)
    for path, cgroup_id in desired.critical_cgroups:
        uid = REST_OF_HOST_UID if has_runtime(path) else None
        owners |= _host(cgroup_id, pulls=uid, others=uid)
    return owners


def _host(
    cgroup_id: int, *, pulls: PodUid | None, others: PodUid | None
) -> dict[tuple[int, PortKind], PodUid | None]:
    """Spare the control plane by its ports too, because it may run in any pod or unit, such as the runtime's."""
    return {
        (cgroup_id, PortKind.PULL): pulls,
        (cgroup_id, PortKind.OTHER): others,
        (cgroup_id, PortKind.CONTROL): None,
    }
