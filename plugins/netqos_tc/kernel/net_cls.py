"""Classify host-network pods through `net_cls.classid`, on hosts that mount only cgroup v1.

The value is the pod's HTB classid, so one nft rule covers all pods, and child cgroups inherit it (cgrp_css_online in
net/core/netclassid_cgroup.c). An extended attribute names the owner, as the comment of a map element does. A foreign
classid is never overwritten.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from netqos.linux.netlink import KernelError
from netqos_tc.model import handles
from netqos_tc.model.keys import ElementKey, ElementMap, Key
from netqos_tc.model.specs import ElementSpec, Spec

FILE: Final = "net_cls.classid"
_OWNER: Final = "user.netqos.owner"
_MAX_CGROUPS: Final = 20_000


@dataclass(frozen=True, slots=True, kw_only=True)
class NetClsSnapshot:
    """The classid of every cgroup, and the owner of each cgroup that has one, by path."""

    numbers: Mapping[str, int] = field(default_factory=dict)
    owners: Mapping[str, str] = field(default_factory=dict)

    def elements(self) -> dict[Key, Spec]:
        """Return the managed cgroups as map elements.

        These are the cgroups with an owner; descendants inherit only the classid. Before Linux 5.7 cgroups have no
        extended attributes, and the topmost cgroup with each classid is taken instead.
        """
        managed = {path: number for path, number in self.numbers.items() if is_managed(number)}
        return {
            ElementKey(ElementMap.NC, path): ElementSpec(
                minor=handles.minor_of(number), owner=self.owners.get(path, "")
            )
            for path, number in managed.items()
            if path in self.owners or (not self.owners and managed.get(path.rpartition("/")[0]) != number)
        }


def is_managed(number: int) -> bool:
    """Check whether a classid belongs to the managed egress tree."""
    return handles.major_of(number) == handles.MAJOR


class NetClsHierarchy:
    """The hierarchy of the net_cls controller."""

    def __init__(self, root: Path) -> None:
        """`root` is its mount point."""
        self._root = root

    @classmethod
    def find(cls, cgroup_root: Path) -> NetClsHierarchy | None:
        """Locate the hierarchy. Return None if it is not writable, or if cgroup v2 is mounted."""
        if any((cgroup_root / name / "cgroup.controllers").exists() for name in ("", "unified")):
            return None
        names = ("net_cls", "net_cls,net_prio", "net_prio,net_cls")
        trees = [cgroup_root / name for name in names]
        return next((cls(tree) for tree in trees if os.access(tree / FILE, os.W_OK)), None)

    def read(self) -> NetClsSnapshot:
        """Read every cgroup."""
        numbers_by_path = {path: number for path, number in self._walk() if number is not None}
        managed = [path for path, number in numbers_by_path.items() if is_managed(number)]
        owners = {path: self._owner(path) for path in managed}
        return NetClsSnapshot(
            numbers=numbers_by_path, owners={path: owner for path, owner in owners.items() if owner}
        )

    def has_changed(self, seen: NetClsSnapshot) -> bool:
        """Check whether a managed classid differs from `seen`."""
        return any(self._read(path) != number for path, number in seen.numbers.items() if is_managed(number))

    def write(self, path: str, element: ElementSpec | None) -> KernelError | None:
        """Set the classid of a cgroup and its descendants, or clear it for None. Foreign classids are kept."""
        number = handles.class_id(element.minor) if element is not None else 0
        try:
            for cgroup in (path, *self._descendants(path)):
                current = self._read(cgroup)
                if current is not None and current != number and (current == 0 or is_managed(current)):
                    self._file(cgroup).write_text(str(number), encoding="ascii")
            self._set_owner(path, element)
        except OSError as error:
            is_gone = element is None and error.errno in {errno.ENOENT, errno.ENODEV}
            return None if is_gone else KernelError(code=error.errno or errno.EIO)
        return None

    def _set_owner(self, path: str, element: ElementSpec | None) -> None:
        directory = self._directory(path)
        try:
            if element is not None:
                os.setxattr(directory, _OWNER, element.owner.encode())
            elif self._owner(path):
                os.removexattr(directory, _OWNER)
        except OSError as error:
            if error.errno != errno.ENOTSUP:
                raise

    def _walk(self) -> Iterator[tuple[str, int | None]]:
        yield "/", self._read("/")
        for path in self._descendants("/"):
            yield path, self._read(path)

    def _descendants(self, path: str) -> Iterator[str]:
        queue = [path]
        for cgroup in queue:
            with contextlib.suppress(OSError), os.scandir(self._directory(cgroup)) as entries:
                names = sorted(entry.name for entry in entries if entry.is_dir(follow_symlinks=False))
                queue += [f"{cgroup.rstrip('/')}/{name}" for name in names]
            if len(queue) > _MAX_CGROUPS:
                break
        yield from queue[1:]

    def _read(self, path: str) -> int | None:
        try:
            return int(self._file(path).read_text(encoding="ascii"))
        except (OSError, ValueError):
            return None

    def _owner(self, path: str) -> str:
        try:
            return os.getxattr(self._directory(path), _OWNER).decode(errors="replace")
        except OSError:
            return ""

    def _directory(self, path: str) -> Path:
        return self._root / path.lstrip("/")

    def _file(self, path: str) -> Path:
        return self._directory(path) / FILE
