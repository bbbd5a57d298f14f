"""Map between pod UIDs and the kubelet's cgroup paths. No I/O.

    systemd driver:   kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod<uid with _>.slice
    cgroupfs driver:  kubepods/besteffort/pod<uid>

Guaranteed pods are directly below `kubepods`. The kubelet's --cgroup-root adds a prefix, as in
`kubelet.slice/kubelet-kubepods.slice` or `kubelet/kubepods`. The source is the kubelet's
pkg/kubelet/cm/{cgroup_manager_linux,pod_container_manager_linux}.go.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from netqos.model.ids import CgroupPath, PodUid
from netqos.model.inputs import KubernetesQos

_POD = re.compile(r"(?:.*-)?pod([0-9A-Za-z][0-9A-Za-z_-]*?)(\.slice)?")
_FOLDERS = {
    KubernetesQos.GUARANTEED: "",
    KubernetesQos.BURSTABLE: "burstable",
    KubernetesQos.BEST_EFFORT: "besteffort",
}


def is_pods_root(name: str) -> bool:
    """Check whether a directory name is that of the parent cgroup of all pods, with either driver."""
    return name in {"kubepods", "kubepods.slice"} or name.endswith("-kubepods.slice")


def pod_paths(root: str, uid: PodUid, qos: KubernetesQos | None) -> Iterator[CgroupPath]:
    """Yield a pod's possible cgroup paths below `root`, such as `/kubepods.slice`. `qos` None tries every class."""
    is_systemd = root.endswith(".slice")
    for qos_class in KubernetesQos if qos is None else (qos,):
        yield CgroupPath(
            _systemd(root, uid, _FOLDERS[qos_class])
            if is_systemd
            else _cgroupfs(root, uid, _FOLDERS[qos_class])
        )


def pod_uid(path: str) -> PodUid | None:
    """Return the UID of the pod that owns a pod or container cgroup, or None for any other cgroup."""
    parts = path.strip("/").split("/")
    if not any(is_pods_root(part) for part in parts):
        return None
    for part in parts:
        match = _POD.fullmatch(part)
        if match:
            # In a slice name - separates the parents, so the systemd driver writes the UID's dashes as _.
            return PodUid(match[1].replace("_", "-") if match[2] else match[1])
    return None


def _systemd(root: str, uid: PodUid, folder: str) -> str:
    base = root.rsplit("/", 1)[1].removesuffix(".slice")
    name = f"{base}-{folder}" if folder else base
    parent = f"{root}/{name}.slice" if folder else root
    return f"{parent}/{name}-pod{uid.replace('-', '_')}.slice"


def _cgroupfs(root: str, uid: PodUid, folder: str) -> str:
    return f"{root}/{folder}/pod{uid}" if folder else f"{root}/pod{uid}"
