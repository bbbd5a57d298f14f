"""Find the processes and files that a killed run leaves behind."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from netqos.rig.namespaces import find_orphans
from testbed.node.branches import hierarchies


def leftovers(owner: int) -> list[Path]:
    places = [
        Path("/run/netns"),
        Path(tempfile.gettempdir()),
        *(hierarchy.path for hierarchy in hierarchies()),
    ]
    return [orphan for place in places for orphan in find_orphans(place) if f"-{owner}-" in orphan.name]


def descendants(ancestor: int) -> set[int]:
    """Return the live descendants of a process, in any namespace."""
    parents = dict(live_processes())
    pids = {ancestor}
    while more := {pid for pid, parent in parents.items() if parent in pids} - pids:
        pids |= more
    return pids - {ancestor}


def live_processes() -> Iterator[tuple[int, int]]:
    """Yield the PID and parent PID of each live process."""
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            text = (entry / "stat").read_text(encoding="utf-8", errors="replace")
            state, parent = text.rpartition(")")[2].split()[:2]
            if state not in {"Z", "X"}:
                yield int(entry.name), int(parent)
