"""Where the units of the system's service manager have their cgroups.

What is remembered is where a unit was found, and the slices in which others were not; both are checked each time.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache

from netqos.host.cgroups.hierarchy import Hierarchy
from netqos.host.cgroups.pods import is_pods_root
from netqos.model.ids import CgroupPath

_NAME = re.compile(r"[A-Za-z0-9:_.@\\-]+")
_KINDS = frozenset({"service", "scope", "slice", "socket", "mount", "swap"})
_MOST_FOLDERS = 2000
_TRUSTED = 8
"""So many times slices that look as before are not read again: one in which a folder went while another came does."""

_Look = tuple[int, int, int]


class Units:
    """Finds them in one tree."""

    def __init__(self, tree: Hierarchy) -> None:
        """Nothing was looked for yet."""
        self._tree = tree
        self._found: dict[str, CgroupPath] = {}
        self._missed: set[str] = set()
        self._searched: dict[str, _Look | None] = {}
        self._trusted = 0

    def find(self, names: Iterable[str]) -> Mapping[str, CgroupPath]:
        """Where units run, by the names asked for; those that do not run are left out.

        One walk through the slices serves all of them (about a millisecond); the next one is when a slice has changed
        or a unit that was there is gone.
        """
        wanted = {name: _unit_name(name) for name in names}
        lost = {unit for unit in wanted.values() if unit and not self._is_still_there(unit)}
        if lost and not (lost <= self._missed and self._is_as_searched()):
            self._search(lost | self._missed)
        return {name: self._found[unit] for name, unit in wanted.items() if unit in self._found}

    def _is_still_there(self, unit: str) -> bool:
        path = self._found.get(unit)
        if path is not None and self._look_of(path) is not None:
            return True
        self._found.pop(unit, None)
        return False

    def _is_as_searched(self) -> bool:
        """Whether the slices look as they did when some units were not found in them."""
        self._trusted += 1
        return self._trusted <= _TRUSTED and all(
            self._look_of(path) == look for path, look in self._searched.items()
        )

    def _look_of(self, path: str) -> _Look | None:
        """Of a folder: what another one in it changes (a cgroup counts its folders as links); None: it is not there."""
        folder = self._tree.folder(path or "/")
        try:
            met = folder.stat() if folder is not None else None
        except OSError:
            return None
        return None if met is None else (met.st_ino, met.st_nlink, met.st_mtime_ns)

    def _search(self, units: set[str]) -> None:
        # systemd puts a _ before names that could be taken for a file of the kernel's (cg_escape in cgroup-util.c).
        names = {spelling: unit for unit in units for spelling in (unit, f"_{unit}")}
        self._searched, self._trusted = {}, 0
        for path in self._slices():
            unit = names.get(path.rsplit("/", 1)[1])
            if unit is not None:
                self._found.setdefault(unit, CgroupPath(path))
        self._missed = units - self._found.keys()

    def _slices(self) -> Iterator[str]:
        """Every folder in a slice, nearest to the root first; not what is below a service, scope or pod."""
        front = [""]
        seen = 0
        while front and seen < _MOST_FOLDERS:
            deeper: list[str] = []
            for parent in front:
                self._searched[parent] = self._look_of(parent)
                for name in self._tree.names_in(parent):
                    seen += 1
                    yield f"{parent}/{name}"
                    if name.endswith(".slice") and not is_pods_root(name):
                        deeper.append(f"{parent}/{name}")
            front = deeper


@lru_cache(maxsize=1024)
def _unit_name(name: str) -> str | None:
    """The full name of a unit, None for what cannot be one."""
    if not _NAME.fullmatch(name):
        return None
    return name if name.rpartition(".")[2] in _KINDS else f"{name}.service"
