"""Open sockets that belong to a host-network pod, and use them in the test's own process."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from netqos.rig.node import Rig, cgroup_tree


class InCgroup:
    """Stands for the node's namespace. A socket stays in the cgroup in which it was created."""

    def __init__(self, rig: Rig, cgroup: Path) -> None:
        """`cgroup` is a folder of the cgroup v2 hierarchy."""
        self._node = rig.node
        self._cgroup = cgroup

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Move this process into the cgroup, and this thread into the node's namespace."""
        own = cgroup_of(os.getpid())
        _join(self._cgroup)
        try:
            with self._node.entered():
                yield
        finally:
            _join(cgroup_tree() / own)


def cgroup_of(pid: int) -> str:
    """Return a process's path in the v2 tree, without its leading slash."""
    return Path(f"/proc/{pid}/cgroup").read_text(encoding="utf-8").partition("0::/")[2].strip()


def _join(cgroup: Path) -> None:
    (cgroup / "cgroup.procs").write_text(str(os.getpid()), encoding="ascii")
