"""Learn the addresses of starting pods from libcni's results folder.

The kubelet reports an address only after the pod's first containers have started and their postStart hooks have
returned. A tenant could otherwise choose how long a pod has no level and no limit.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from netqos.kube.cni_result import PRIMARY_INTERFACE, CniResult, parse_result
from netqos.kube.pods import KubePod
from netqos.model.ids import PodUid
from netqos.sources.config_files import NotAFile, read_regular_file
from netqos.sources.folder_watch import FolderWatch

MAX_FILE_BYTES: Final = 4 << 20
"""A pod must not hide behind its annotations: they have up to 256 KiB, and JSON can spell a character in six bytes."""


class _File(NamedTuple):
    """One version of a file. Sorts by age."""

    modified_ns: int
    name: str
    size: int


class CniResults:
    """Reads the folder only while a pod lacks an address. A folder that cannot be read has no results."""

    def __init__(self, folder: Path, changed: Callable[[], None]) -> None:
        """`changed` is called from another thread when the folder may have changed."""
        self._folder = folder
        self._changed = changed
        self._is_stale = True
        self._watch = FolderWatch(self._on_change)
        self._parsed: dict[_File, CniResult | None] = {}

    def close(self) -> None:
        """Stop watching."""
        self._watch.close()

    def add_addresses(self, pods: Sequence[KubePod], *, node_addresses: frozenset[str]) -> Sequence[KubePod]:
        """Give each Pending pod without an address those of its newest result, unless another owner has them."""
        waiting = {pod.facts.uid for pod in pods if _lacks_address(pod)}
        if not waiting:
            return pods
        if self._watch.set_folders(
            [self._folder]
        ):  # without inotify, each of the caller's polls reads the folder
            self._is_stale = True
        taken = {*node_addresses, *(address for pod in pods for address in pod.facts.addresses)}
        learned: dict[PodUid, tuple[str, ...]] = {}
        for result in self.newest_first():
            if result.uid in waiting and result.uid not in learned:
                is_live = all(map(_device_exists, result.devices))
                free = (address for address in result.addresses if is_live and address not in taken)
                learned[result.uid] = tuple(free)
                taken.update(learned[result.uid])
        return [
            replace(pod, facts=replace(pod.facts, addresses=addresses, is_starting=True))
            if _lacks_address(pod) and (addresses := learned.get(pod.facts.uid))
            else pod
            for pod in pods
        ]

    def newest_first(self) -> list[CniResult]:
        """Return the results for primary interfaces."""
        if self._is_stale or not self._parsed:  # a missing folder is not watched
            self._is_stale = False
            # The files are not written atomically. A partial one is parsed again, because its size changes.
            self._parsed = {
                file: self._parsed[file] if file in self._parsed else self._read(file)
                for file in sorted(self._list(), reverse=True)
            }
        return [result for result in self._parsed.values() if result is not None]

    def _on_change(self) -> None:
        self._is_stale = True
        self._changed()

    def _list(self) -> list[_File]:
        files = []
        with contextlib.suppress(OSError), os.scandir(self._folder) as entries:
            for entry in entries:
                if entry.name.endswith(f"-{PRIMARY_INTERFACE}"):
                    with contextlib.suppress(OSError):  # deleted meanwhile
                        status = entry.stat()
                        files.append(_File(status.st_mtime_ns, entry.name, status.st_size))
        return files

    def _read(self, file: _File) -> CniResult | None:
        try:
            return parse_result(read_regular_file(self._folder / file.name, MAX_FILE_BYTES))
        except (OSError, NotAFile):
            return None


def _lacks_address(pod: KubePod) -> bool:
    return not (pod.is_running or pod.facts.addresses or pod.facts.host_network)


def _device_exists(name: str) -> bool:
    try:
        socket.if_nametoindex(name)
    except (OSError, ValueError):
        return False
    return True
