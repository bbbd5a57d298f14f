"""Find the cgroups of systemd system units by walking the slices, which takes about a millisecond."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from netqos.host.cgroups.hierarchy import Hierarchy
from netqos.host.cgroups.pods import is_pods_root
from netqos.model.ids import CgroupPath

_NAME = re.compile(r"[A-Za-z0-9:_.@\\-]+")
_UNIT_TYPES = frozenset({"service", "scope", "slice", "socket", "mount", "swap"})
_MAX_CGROUPS = 2000


class Units:
    """Finds units in one cgroup hierarchy."""

    def __init__(self, tree: Hierarchy) -> None:
        """Bind the hierarchy without reading it."""
        self._tree = tree

    def find(self, names: Iterable[str]) -> Mapping[str, CgroupPath]:
        """Map the names of running units to their cgroups. A name without a suffix is a service."""
        units = {name: _with_suffix(name) for name in names if _NAME.fullmatch(name)}
        # systemd prefixes _ to names that could clash with the kernel's files (cg_escape in cgroup-util.c).
        spellings = {spelling: unit for unit in units.values() for spelling in (unit, f"_{unit}")}
        paths_by_unit: dict[str, CgroupPath] = {}
        for path in self._walk_slices() if units else ():
            if unit := spellings.get(path.rsplit("/", 1)[1]):
                paths_by_unit.setdefault(unit, CgroupPath(path))
        return {name: paths_by_unit[unit] for name, unit in units.items() if unit in paths_by_unit}

    def _walk_slices(self) -> Iterator[str]:
        """Yield the children of all slices breadth-first, without entering services, scopes or pods."""
        level = [""]
        visited = 0
        while level and visited < _MAX_CGROUPS:
            deeper: list[str] = []
            for parent in level:
                for name in self._tree.names_in(parent):
                    visited += 1
                    yield f"{parent}/{name}"
                    if name.endswith(".slice") and not is_pods_root(name):
                        deeper.append(f"{parent}/{name}")
            level = deeper


def _with_suffix(name: str) -> str:
    return name if name.rpartition(".")[2] in _UNIT_TYPES else f"{name}.service"
