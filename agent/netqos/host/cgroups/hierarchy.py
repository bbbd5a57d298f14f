"""Detect the host's cgroup hierarchy from /proc/self/mountinfo.

The hierarchy is unified (v2), hybrid (v1, with v2 mounted at `unified`), legacy (v1 only) or absent. nftables can match
a packet's cgroup only in v2.
"""

from __future__ import annotations

import enum
import os
import re
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

NET_CLS = "net_cls"


class Mode(enum.Enum):
    """How cgroups are mounted."""

    UNIFIED = "v2"
    HYBRID = "hybrid"
    LEGACY = "v1"
    NONE = "none"


@dataclass(frozen=True, slots=True, kw_only=True)
class Hierarchy:
    """The locations of the cgroup trees.

    `tree` is the v2 tree or, in LEGACY mode, systemd's v1 tree, which is used to find units. `net_cls` is the v1 tree
    of that controller. `prefix` is the path from /sys/fs/cgroup to the tree, which nft needs in HYBRID mode.
    `is_whole` is False if only a subtree is visible. `begins_at` is the depth of this process's cgroup namespace, 0 on
    the host; nft can match only cgroups that are at least that deep.
    """

    mode: Mode
    tree: Path | None = None
    prefix: str = ""
    net_cls: Path | None = None
    is_whole: bool = True
    begins_at: int = 0

    def folder(self, path: str) -> Path | None:
        """Return a cgroup's directory, which need not exist, or None if the path leaves the tree."""
        parts = path.split("/")
        if self.tree is None or not path.startswith("/") or ".." in parts or "\0" in path:
            return None
        return self.tree.joinpath(*parts[1:])

    def names_in(self, path: str) -> list[str]:
        """List the children of a cgroup ("" is the root) in sorted order, or nothing if it is unreadable."""
        folder = self.folder(path or "/")
        if folder is None:
            return []
        try:
            with os.scandir(folder) as entries:
                return sorted(entry.name for entry in entries if entry.is_dir(follow_symlinks=False))
        except OSError:
            return []


@dataclass(frozen=True, slots=True, kw_only=True)
class _Mount:
    kind: str
    root: str
    options: frozenset[str]


def detect(root: Path, *, proc_root: Path = Path("/proc")) -> Hierarchy:
    """Inspect the file systems mounted at and below `root`, usually /sys/fs/cgroup."""
    mounts = _mounts(proc_root / "self/mountinfo")
    net_cls = next((root / name for name in _v1_names(root, mounts, NET_CLS)), None)
    if _kind(mounts, root) == "cgroup2":
        return Hierarchy(
            mode=Mode.UNIFIED,
            tree=root,
            net_cls=net_cls,
            is_whole=_is_whole(mounts, root),
            begins_at=_begins_at(mounts, root),
        )
    unified = root / "unified"
    if _kind(mounts, unified) == "cgroup2":
        return Hierarchy(
            mode=Mode.HYBRID,
            tree=unified,
            prefix="unified",
            net_cls=net_cls,
            is_whole=_is_whole(mounts, unified),
            begins_at=_begins_at(mounts, unified),
        )
    systemd = next((root / name for name in _v1_names(root, mounts, "name=systemd")), None)
    if systemd or any(_kind(mounts, path) == "cgroup" for path in mounts if path.parent == root):
        return Hierarchy(mode=Mode.LEGACY, tree=systemd, net_cls=net_cls)
    return Hierarchy(mode=Mode.NONE)


def _mounts(path: Path) -> dict[Path, _Mount]:
    """Parse proc_pid_mountinfo(5). A later mount hides an earlier one at the same mount point."""
    try:
        text = path.read_text(encoding="utf-8", errors="surrogateescape")
    except OSError:
        return {}
    mounts: dict[Path, _Mount] = {}
    for line in text.splitlines():
        head, _, rest = line.partition(" - ")
        fields = head.split(" ")
        fs_fields = rest.split(" ")
        if len(fields) >= 5 and len(fs_fields) >= 3:
            mount_point = Path(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), fields[4]))
            mounts[mount_point] = _Mount(
                kind=fs_fields[0], root=fields[3], options=frozenset(fs_fields[2].split(","))
            )
    return mounts


def _kind(mounts: dict[Path, _Mount], path: Path) -> str:
    """Return the type of the file system mounted exactly at `path`, following symlinks."""
    mount = mounts.get(path) or mounts.get(_resolved(path))
    return mount.kind if mount else ""


def _v1_names(root: Path, mounts: dict[Path, _Mount], option: str) -> list[str]:
    return [
        path.name
        for path, mount in mounts.items()
        if path.parent == root and mount.kind == "cgroup" and option in mount.options
    ]


def _is_whole(mounts: dict[Path, _Mount], tree: Path) -> bool:
    """Check for the real root cgroup, which has no cgroup.type (cgroup-v2.rst) and is mounted from `/`.

    Inside a cgroup namespace, the same mount shows as `/../..` (cgroup_show_path in kernel/cgroup/cgroup.c).
    """
    mount = mounts.get(tree) or mounts.get(_resolved(tree))
    return not (tree / "cgroup.type").exists() and (
        mount is None or set(PurePosixPath(mount.root).parts) <= {"/", ".."}
    )


def _begins_at(mounts: dict[Path, _Mount], tree: Path) -> int:
    """Return the depth of the cgroup namespace, which is the number of `..` in the mount's root."""
    mount = mounts.get(tree) or mounts.get(_resolved(tree))
    return mount.root.split("/").count("..") if mount is not None else 0


def _resolved(path: Path) -> Path:
    try:
        return path.resolve()
    except (OSError, RuntimeError):
        return path
