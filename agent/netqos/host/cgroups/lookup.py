"""Look up the paths and ids of the cgroups of pods, units and the node's critical services.

A missing cgroup is not an error: the result is None, and a later call may find it. Ids are never cached, so a recreated
cgroup has its new id.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import stat
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from netqos.host.cgroups.hierarchy import Hierarchy, Mode, detect
from netqos.host.cgroups.pods import is_pods_root, pod_paths, pod_uid
from netqos.host.cgroups.systemd import Units
from netqos.model.health import Finding, info, warning
from netqos.model.ids import DISTRIBUTION_UNITS, RUNTIME_UNITS, CgroupPath, PodUid
from netqos.model.inputs import KubernetesQos

CRITICAL_UNITS = (
    *("ssh.service", "sshd.service", "system-ssh.slice", "system-sshd.slice"),
    *("kubelet.service", "snap.microk8s.daemon-kubelite.service"),
    *DISTRIBUTION_UNITS,
    *RUNTIME_UNITS,
)
"""The units that keep the node reachable and connected to its registry and API server, whatever pods send.

The slices contain one unit per connection when sshd is socket-activated.
"""

_MAX_VISITED = 64


@dataclass(frozen=True, slots=True, kw_only=True)
class Cgroup:
    """An existing cgroup. `id` is the id that nft matches, or None in cgroup v1.

    If the cgroup is too shallow to be matched (`Hierarchy.begins_at`), `inner` lists the path and id of its nearest
    descendants that can be, sorted by path.
    """

    path: CgroupPath
    id: int | None
    inner: tuple[tuple[CgroupPath, int], ...] = ()


class Cgroups:
    """Looks up cgroups in the live tree."""

    def __init__(self, root: Path = Path("/sys/fs/cgroup"), *, proc_root: Path = Path("/proc")) -> None:
        """Detect the hierarchy, which does not change while the host runs."""
        self._proc_root = proc_root
        self._own_file = proc_root / "self/cgroup"
        self._root = root
        self._own: CgroupPath | None = None
        self._has_searched_own = False
        self.hierarchy: Hierarchy = detect(root, proc_root=proc_root)
        self._units = Units(self.hierarchy)

    def locate(self, path: CgroupPath) -> Cgroup | None:
        """Return the cgroup at a path, or None if it does not exist."""
        folder = self.hierarchy.folder(path)
        try:
            status = None if folder is None else folder.stat()
        except OSError:
            return None
        if status is None or not stat.S_ISDIR(status.st_mode):
            return None
        if self.hierarchy.mode is Mode.LEGACY:
            return Cgroup(path=path, id=None)
        return Cgroup(path=path, id=status.st_ino, inner=tuple(sorted(self._matchable_descendants(path))))

    def unit(self, name: str) -> CgroupPath | None:
        """Return the cgroup of a systemd system unit, or None if it is not running."""
        return self.units((name,)).get(name)

    def units(self, names: Iterable[str]) -> Mapping[str, CgroupPath]:
        """Map the names of running units to their cgroups. A name without a suffix is a service."""
        return self._units.find(names)

    def pod(self, uid: PodUid, qos: KubernetesQos | None = None) -> CgroupPath | None:
        """Return a pod's cgroup, or None. If both drivers have one, prefer the one with processes."""
        return self._pod_below(self._pod_roots(), uid, qos)

    def pods(self, wanted: Mapping[PodUid, KubernetesQos | None]) -> Mapping[PodUid, Cgroup]:
        """Look up many pods with one search for the pod roots. Pods without a cgroup are omitted."""
        roots = self._pod_roots() if wanted else []
        paths = {uid: self._pod_below(roots, uid, qos) for uid, qos in wanted.items()} if roots else {}
        cgroups = {uid: self.locate(path) for uid, path in paths.items() if path is not None}
        return {uid: cgroup for uid, cgroup in cgroups.items() if cgroup is not None}

    def own(self) -> CgroupPath | None:
        """Return this process's cgroup, or None if that is the root or a login session.

        In a container /proc shows only `/`, so search the pods' cgroups for this process's pid instead.
        """
        try:
            lines = self._own_file.read_bytes().decode().splitlines()
        except (OSError, ValueError):
            return None
        path = next((line.removeprefix("0::") for line in lines if line.startswith("0::/")), "/")
        if path == "/":
            return self._own_pod_cgroup()
        if ".." in path.split("/") or path.startswith("/user.slice/"):
            return None
        return CgroupPath(path)

    def critical(self) -> tuple[tuple[CgroupPath, int], ...]:
        """Return the path and id of each cgroup of `CRITICAL_UNITS` and of this process, sorted by path."""
        paths = set(self.units(CRITICAL_UNITS).values())
        own = self.own()
        if own is not None:
            paths.add(own)
        located = [self.locate(path) for path in sorted(paths)]
        return tuple(
            (cgroup.path, cgroup.id) for cgroup in located if cgroup is not None and cgroup.id is not None
        )

    def is_elsewhere(self, path: CgroupPath) -> bool:
        """Check whether all sampled processes of a cgroup are in other network namespaces."""
        own_netns = self._netns_id("self")
        is_found = False
        for pid in itertools.islice(self._sample_pids(path), _MAX_VISITED):
            netns = self._netns_id(str(pid))
            if netns is not None and (own_netns is None or netns == own_netns):
                return False
            is_found |= netns is not None
        return is_found

    def is_hidden(self, path: CgroupPath) -> bool:
        """Check whether a cgroup has processes in another pid namespace, which `is_elsewhere` cannot inspect.

        cgroup.procs lists them as pid 0 (cgroup-v2.rst).
        """
        folder = self.hierarchy.folder(path)
        try:
            return folder is not None and "0" in (folder / "cgroup.procs").read_text(encoding="ascii").split()
        except (OSError, ValueError):
            return False

    def tells_packets(self) -> bool:
        """Check whether packets can be classified by cgroup, through cgroup v2 or a writable net_cls."""
        net_cls = self.hierarchy.net_cls
        if self.hierarchy.mode is Mode.LEGACY:
            return net_cls is not None and os.access(net_cls / "net_cls.classid", os.W_OK)
        return self.hierarchy.mode in {Mode.UNIFIED, Mode.HYBRID}

    def findings(self) -> tuple[Finding, ...]:
        """Report the limitations of this host's cgroup hierarchy."""
        subject = str(self._root)
        match self.hierarchy.mode:
            case Mode.NONE:
                finding = warning(
                    "cgroup-missing",
                    subject,
                    "no cgroup file system is mounted here; packets cannot be classified by cgroup",
                    hint="mount the host's /sys/fs/cgroup, or set paths.cgroup",
                )
                return (finding,)
            case Mode.LEGACY:
                by_net_cls = "packets are classified by net_cls.classid, unless another program has set it"
                finding = info(
                    "cgroup-v1-only",
                    subject,
                    "only cgroup v1 is mounted; "
                    + (by_net_cls if self.tells_packets() else "packets cannot be classified by cgroup"),
                    hint="match workloads by their addresses, or boot with systemd.unified_cgroup_hierarchy=1",
                )
                return (finding,)
            case Mode.UNIFIED | Mode.HYBRID:
                return () if self.hierarchy.is_whole else (self._partial_tree_finding,)

    @cached_property
    def _partial_tree_finding(self) -> Finding:
        """The finding for a partly visible tree. It is cached because a process cannot leave its container."""
        subject = str(self._root)
        return _subtree_only(subject) if self.own() is None else _node_in_a_container(subject)

    def _matchable_descendants(self, path: str) -> Iterator[tuple[CgroupPath, int]]:
        """Yield the nearest descendants that nft can match, or nothing if it can match `path` itself."""
        queue = [path] if path.count("/") < self.hierarchy.begins_at else []
        for current in queue:
            for name in self.hierarchy.names_in(current):
                inner = f"{current}/{name}"
                folder = self.hierarchy.folder(inner)
                if inner.count("/") < self.hierarchy.begins_at and len(queue) < _MAX_VISITED:
                    queue.append(inner)
                elif folder is not None:
                    with contextlib.suppress(OSError):
                        yield CgroupPath(inner), folder.stat().st_ino

    def _pod_below(self, roots: list[str], uid: PodUid, qos: KubernetesQos | None) -> CgroupPath | None:
        if "/" in uid or uid.startswith("."):
            return None
        existing_paths = [path for root in roots for path in pod_paths(root, uid, qos) if self.locate(path)]
        if len(existing_paths) < 2:
            return existing_paths[0] if existing_paths else None
        return next((path for path in existing_paths if self._is_populated(path)), existing_paths[0])

    def _own_pod_cgroup(self) -> CgroupPath | None:
        """Find the pod cgroup that contains this process. One search suffices: it cannot leave its container."""
        if not self._has_searched_own:
            self._has_searched_own = True
            pid = self._own_pid()
            self._own = next((path for path in self._pod_cgroups() if pid in self._sample_pids(path)), None)
        return self._own

    def _own_pid(self) -> int:
        """Return this process's pid in the pid namespace of the mounted /proc."""
        try:
            return int((self._proc_root / "self").readlink().name)
        except (OSError, ValueError):
            return os.getpid()

    def _pod_cgroups(self) -> Iterator[CgroupPath]:
        for root in self._pod_roots():
            queue = [root]
            for current in queue:
                for name in self.hierarchy.names_in(current):
                    path = f"{current}/{name}"
                    if pod_uid(path) is not None:
                        yield CgroupPath(path)
                    elif len(queue) < _MAX_VISITED:
                        queue.append(path)

    def _pod_roots(self) -> list[str]:
        """Find the kubepods cgroups at the root or one level below it (--cgroup-root), systemd's first."""
        top = [f"/{name}" for name in self.hierarchy.names_in("")]
        below = [
            f"{parent}/{name}"
            for parent in top
            if not is_pods_root(parent[1:]) and parent not in {"/system.slice", "/user.slice"}
            for name in self.hierarchy.names_in(parent)
        ]
        roots = [path for path in (*top, *below) if is_pods_root(path.rsplit("/", 1)[1])]
        return sorted(roots, key=lambda path: (not path.endswith(".slice"), path))

    def _is_populated(self, path: CgroupPath) -> bool:
        folder = self.hierarchy.folder(path)
        try:
            return folder is not None and "populated 1" in (folder / "cgroup.events").read_text(
                encoding="ascii"
            )
        except (OSError, ValueError):
            return False

    def _sample_pids(self, path: str) -> Iterator[int]:
        """Yield the pids in a cgroup and in a bounded number of its descendants."""
        queue = [path]
        for _ in range(_MAX_VISITED):
            if not queue:
                return
            current = queue.pop(0)
            folder = self.hierarchy.folder(current)
            if folder is not None:
                yield from _pids(folder / "cgroup.procs")
            queue += [f"{current}/{name}" for name in self.hierarchy.names_in(current)]

    def _netns_id(self, process: str) -> int | None:
        """Return an identifier of a process's network namespace, or None if the process is gone.

        Reading /proc/PID/ns/net needs ptrace access. The files in /proc/PID/net do not, and each namespace has its own
        inodes for them (proc_register in fs/proc/generic.c).
        """
        try:
            return (self._proc_root / process / "net/dev").stat().st_ino
        except OSError:
            return None


def _pids(path: Path) -> list[int]:
    try:
        return [int(line) for line in path.read_text(encoding="ascii").split() if line != "0"]
    except (OSError, ValueError):
        return []


def _node_in_a_container(subject: str) -> Finding:
    """Report a visible tree that contains this process as a unit or pod, and so is a whole node."""
    return info(
        "cgroup-namespace",
        subject,
        "this node runs in a container; only the cgroups of its own units and pods are visible",
    )


def _subtree_only(subject: str) -> Finding:
    return warning(
        "cgroup-namespace",
        subject,
        "this cgroup namespace sees only part of the cgroup tree; units and pods outside it are not found",
        hint="run in the host's cgroup namespace, with the host's /sys/fs/cgroup mounted",
    )
