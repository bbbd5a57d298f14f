"""A machine's private subtree (branch) in every mounted cgroup hierarchy.

A cgroup namespace rooted at the branch shows it as the whole tree, so the kubelet creates `kubepods` there. The
host gets one directory per hierarchy, named after its owner (`netqos.rig.namespaces`).
"""

from __future__ import annotations

import contextlib
import shlex
from dataclasses import dataclass
from pathlib import Path

from netqos.rig.namespaces import find_orphans
from netqos.rig.node import remove_cgroup

ROOT = Path("/sys/fs/cgroup")


@dataclass(frozen=True, slots=True, kw_only=True)
class Hierarchy:
    """A cgroup hierarchy mounted at `folder` below /sys/fs/cgroup; `folder` is empty on a pure v2 host.

    `options` are its v1 mount options (controllers or `name=systemd`), and empty for v2.
    """

    folder: str
    options: str

    @property
    def path(self) -> Path:
        """The mount point."""
        return ROOT / self.folder


def hierarchies() -> tuple[Hierarchy, ...]:
    """Return the hierarchies mounted at or below /sys/fs/cgroup; see proc_pid_mountinfo(5)."""
    mounted_hierarchies = []
    for line in Path("/proc/self/mountinfo").read_text(encoding="utf-8").splitlines():
        words, _, rest = line.partition(" - ")
        place = Path(words.split()[4])
        (kind, _, options) = rest.split()
        if kind in {"cgroup", "cgroup2"} and place.is_relative_to(ROOT):
            named = (
                [option for option in options.split(",") if option not in {"rw", "xattr"}]
                if kind == "cgroup"
                else []
            )
            folder = "" if place == ROOT else str(place.relative_to(ROOT))
            mounted_hierarchies.append(Hierarchy(folder=folder, options=",".join(named)))
    return tuple(mounted_hierarchies)


class Branch:
    """One machine's cgroup, called `name` in every hierarchy."""

    def __init__(self, name: str) -> None:
        """Find the hierarchies without creating anything."""
        self.name = name
        self.hierarchies = hierarchies()

    def make(self) -> None:
        """Create the cgroups. After an OSError, call `remove` to delete those already created."""
        for hierarchy in self.hierarchies:
            _make(hierarchy.path / self.name)

    def folders(self, inner: str = "") -> list[Path]:
        """Create a cgroup below the branch, such as `system.slice/kubelet.service`; return its directories."""
        branch_folders = [hierarchy.path / self.name / inner for hierarchy in self.hierarchies]
        for folder in branch_folders:
            folder.mkdir(parents=True, exist_ok=True)
        return branch_folders

    def drop(self, inner: str) -> None:
        """Remove a cgroup below the branch, killing its processes."""
        for hierarchy in self.hierarchies:
            remove_cgroup(hierarchy.path / self.name / inner)

    def joining(self, inner: str = "") -> str:
        """Return shell commands that move the shell into a cgroup. Follow them with `exec "$@"`."""
        return "".join(
            f"echo 0 > {shlex.quote(str(folder))}/cgroup.procs; " for folder in self.folders(inner)
        )

    def remove(self) -> None:
        """Kill the remaining processes and remove the branch."""
        for hierarchy in self.hierarchies:
            remove_cgroup(hierarchy.path / self.name)


def sweep_branches() -> None:
    """Remove branches whose owner is gone."""
    for hierarchy in hierarchies():
        for folder in find_orphans(hierarchy.path):
            remove_cgroup(folder)


def _make(folder: Path) -> None:
    """Create a cgroup. A v1 cpuset accepts processes only once its CPUs and memory nodes are set (cpusets.rst)."""
    folder.mkdir()
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (folder / name).exists() and not (folder / "cgroup.controllers").exists():
            (folder / name).write_text((folder.parent / name).read_text(encoding="ascii"), encoding="ascii")
            (folder / "cgroup.clone_children").write_text("1", encoding="ascii")
    (folder / "init.scope").mkdir()
    _enable_controllers(folder.parent)


def _enable_controllers(parent: Path) -> None:
    """Enable all v2 controllers for the children of `parent`, as container runtimes do."""
    offered = parent / "cgroup.controllers"
    for name in offered.read_text(encoding="ascii").split() if offered.exists() else ():
        with contextlib.suppress(OSError):  # bound to v1, or blocked by a real-time process
            (parent / "cgroup.subtree_control").write_text(f"+{name}", encoding="ascii")
