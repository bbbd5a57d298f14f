"""Learn the pods' current addresses from libcni's results folder.

The kubelet reports an address only after the pod's first containers have started and their postStart hooks have
returned. A tenant could otherwise choose how long a pod has no level and no limit. Until then, the status of a pod
whose sandbox was recreated, as after a reboot, lists an address that may already be another pod's.
"""

from __future__ import annotations

import contextlib
import heapq
import os
import socket
from collections import Counter
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from netqos.kube.cni_result import PRIMARY_INTERFACE, CniResult, parse_result
from netqos.kube.pods import KubePod
from netqos.model.ids import PodUid
from netqos.sources.config_files import NotAFile, read_regular_file
from netqos.sources.folder_watch import FolderWatch
from netqos.sources.pods import resolve_address_conflicts

MAX_FILE_BYTES: Final = 4 << 20
"""A pod must not hide behind its annotations: they have up to 256 KiB, and JSON can spell a character in six bytes."""

MAX_FILES: Final = 1024
"""Only the newest files are read, because a runtime can leak one for every pod that it ever ran."""


class _File(NamedTuple):
    """One version of a file. Sorts by age."""

    modified_ns: int
    name: str
    size: int


class CniResults:
    """Follows the folder. One that cannot be read has no results."""

    def __init__(self, folder: Path, changed: Callable[[], None]) -> None:
        """`changed` is called from another thread when the folder may have changed."""
        self._folder = folder
        self._changed = changed
        self._is_stale = True
        self._watch = FolderWatch(self._on_change)
        self._folder_modified_ns = 0
        self._parsed: dict[_File, CniResult | None] = {}
        self._newest: dict[PodUid, tuple[_File, CniResult]] = {}

    def close(self) -> None:
        """Stop watching."""
        self._watch.close()

    def resolve_addresses(
        self, pods: Sequence[KubePod], *, node_addresses: frozenset[str]
    ) -> tuple[KubePod, ...]:
        """Give each address to the pod whose newest result names it and whose devices exist, or else by status."""
        # The runtime knows a static pod by the UID of its cgroup, not by that of its mirror.
        by_uid = {pod.cgroup_uid: pod for pod in pods if not pod.facts.host_network}
        self._check_folder(is_pod_waiting=any(not pod.facts.addresses for pod in by_uid.values()))
        results = [
            (by_uid[result.uid], result) for result in self.newest_first(by_uid) if result.uid in by_uid
        ]
        reported = Counter(address for pod in by_uid.values() for address in pod.facts.addresses)
        if reported.total() == len(reported) and not any(_is_outdated(*entry) for entry in results):
            results = []  # the usual case needs no system call for each device
        results = [(pod, result) for pod, result in results if all(map(_device_exists, result.devices))]
        reported -= Counter(
            address for pod, result in results if _is_outdated(pod, result) for address in pod.facts.addresses
        )
        owners: dict[str, PodUid] = {}
        updated: dict[PodUid, KubePod] = {}
        for pod, result in results:
            # Without a device, as on ipvlan, nothing shows that the result is more recent than another pod's status,
            # unless that pod's own result has superseded the status.
            free = tuple(
                address
                for address in result.addresses
                if address not in owners
                and address not in node_addresses
                and (result.devices or address in pod.facts.addresses or address not in reported)
            )
            owners.update(dict.fromkeys(free, pod.facts.uid))
            if free and _is_outdated(pod, result):
                updated[pod.facts.uid] = replace(
                    pod, facts=replace(pod.facts, addresses=free, is_starting=True)
                )
        current = (updated.get(pod.facts.uid, pod) for pod in pods)
        return resolve_address_conflicts(current, node_addresses=node_addresses, confirmed=owners)

    def newest_first(self, listed: Container[PodUid] = ()) -> list[CniResult]:
        """Return each pod's newest result. Once read, that of a `listed` pod outlasts any number of newer files."""
        if self._is_stale:
            self._is_stale = False
            kept = {file for uid, (file, _) in self._newest.items() if uid in listed}
            files = heapq.nlargest(MAX_FILES + len(kept), self._list(), key=lambda file: (file in kept, file))
            # The files are not written atomically. A partial one is parsed again, because its size changes.
            self._parsed = {
                file: self._parsed[file] if file in self._parsed else self._read(file)
                for file in sorted(files, reverse=True)
            }
            self._newest = {}
            for file, result in self._parsed.items():
                if result is not None:
                    self._newest.setdefault(result.uid, (file, result))
        return [result for _, result in self._newest.values()]

    def _check_folder(self, *, is_pod_waiting: bool) -> None:
        """Notice the changes that no event reports: the folder is new, or inotify is not available."""
        is_unwatched = bool(self._watch.set_folders([self._folder]))
        try:
            modified_ns = self._folder.stat().st_ctime_ns
        except OSError:
            modified_ns = 0
        # Completing a partial file does not change the folder.
        is_incomplete = is_unwatched and (is_pod_waiting or None in self._parsed.values())
        if is_incomplete or modified_ns != self._folder_modified_ns:
            self._is_stale = True
            self._folder_modified_ns = modified_ns

    def _on_change(self) -> None:
        self._is_stale = True
        self._changed()

    def _list(self) -> Iterator[_File]:
        suffix = f"-{PRIMARY_INTERFACE}"
        with contextlib.suppress(OSError), os.scandir(self._folder) as entries:
            for entry in entries:
                if entry.name.endswith(suffix):
                    try:
                        status = entry.stat()
                    except OSError:  # deleted meanwhile
                        continue
                    yield _File(status.st_mtime_ns, entry.name, status.st_size)

    def _read(self, file: _File) -> CniResult | None:
        try:
            return parse_result(read_regular_file(self._folder / file.name, MAX_FILE_BYTES))
        except (OSError, NotAFile):
            return None


def _is_outdated(pod: KubePod, result: CniResult) -> bool:
    """Check whether a pod's status has no address, or another one in an IP family that the result covers."""
    if pod.facts.addresses == result.addresses:
        return False
    families = {":" in address for address in result.addresses}
    others = set(pod.facts.addresses).difference(result.addresses)
    return not pod.facts.addresses or any((":" in address) in families for address in others)


def _device_exists(name: str) -> bool:
    try:
        socket.if_nametoindex(name)
    except (OSError, ValueError):
        return False
    return True
