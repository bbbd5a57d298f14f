"""Pins on the BPF file system, which keep maps, programs and links alive while no daemon runs.

    ROOT/v1/maps/nq_slots
    ROOT/v1/programs/netqos_to_wire-DIGEST       the digest of the object file
    ROOT/v1/links/netqos_to_wire-NETNS-IFINDEX   tcx only

A pin is managed if both its file name and the object behind it carry netqos's prefix. Nothing else is replaced or
removed.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import hashlib
import os
import re
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from netqos.linux.ebpf import tcx
from netqos.linux.ebpf.syscall import Descriptor, MapShape, attempting
from netqos_ebpf.kernel.errors import MOUNT_BPFFS, ForeignPin, NoBpffs, PinsUnreachable
from netqos_ebpf.kernel.layout import LAYOUT_VERSION, MAPS
from netqos_ebpf.kernel.loader import Loader
from netqos_ebpf.kernel.values import Program

_BPF_FS_MAGIC: Final = 0xCAFE4A11
_VERSION: Final = re.compile(r"v(0|[1-9][0-9]*)")
_FOLDERS: Final = {"links": ("link", "netqos_"), "programs": ("prog", "netqos_"), "maps": ("map", "nq_")}
"""The kind of object in each folder, and the prefix of its name."""


def is_on_bpffs(root: Path) -> bool:
    """Check whether `root` is, or can be created, on a BPF file system."""
    return _is_bpffs(_nearest_existing(root)) and not _forbidden_name(root)


def check_bpffs(root: Path) -> None:
    """Raise `NoBpffs` unless objects can be pinned under `root`."""
    if name := _forbidden_name(root):
        raise NoBpffs(
            f"the BPF file system forbids the dot in the name {name!r}, so programs and maps cannot be pinned",
            subject=str(root),
            hint="set pinPath or NETQOS_EBPF_PIN_PATH to a folder without dots below the mount point",
        )
    if not is_on_bpffs(root):
        raise NoBpffs(
            "not on a BPF file system, so programs and maps cannot be pinned",
            subject=str(root),
            hint=f"correct pinPath, or {MOUNT_BPFFS}",
        )
    if not os.access(_nearest_existing(root), os.W_OK):
        raise NoBpffs(
            "the BPF file system is not writable, so programs and maps cannot be pinned",
            subject=str(root),
            hint="mount it read-write, and run netqosd as its owner",
        )


def other_layouts(root: Path) -> tuple[int, ...]:
    """Return the layout versions, except the current one, that have managed pins under `root`."""
    with attempting(f"read {root}"):
        return tuple(
            version
            for version in _versions(root)
            if version != LAYOUT_VERSION and list(Pins(root, version).managed(*_FOLDERS))
        )


def remove_other_layouts(root: Path) -> None:
    """Detach the tcx links of other layouts and remove their pins. Their filters are replaced by attaching."""
    with attempting(f"remove pins from {root}"):
        for version in _versions(root):
            if version != LAYOUT_VERSION:
                Pins(root, version).remove()


def remove_all(root: Path) -> None:
    """Detach all tcx links, and remove all managed pins and the folders that are then empty."""
    if not is_on_bpffs(root):
        return
    with attempting(f"remove pins from {root}"):
        for version in _versions(root):
            Pins(root, version).remove()
    _remove_if_empty(root)


class Pins:
    """The pins of one layout version. Methods raise OSError and `ForeignPin`."""

    def __init__(self, root: Path, version: int = LAYOUT_VERSION) -> None:
        """Name the folder, without creating it."""
        self._root = root
        self._folder = root / f"v{version}"
        self.links = self._folder / "links"

    def paths(self, code: bytes) -> dict[str, Path]:
        """Return the path of each map and program of an object file, by name."""
        digest = hashlib.sha256(code).hexdigest()[:16]
        programs = {
            program.value: self._folder / "programs" / f"{program.value}-{digest}" for program in Program
        }
        return {name: self._folder / "maps" / name for name in MAPS} | programs

    def open_existing(self, code: bytes) -> dict[str, Descriptor]:
        """Open those maps and programs of an object file that are pinned. The caller closes them."""
        for folder in (self._root, self._folder, *(self._folder / name for name in _FOLDERS)):
            if os.path.lexists(folder) and not folder.is_dir():
                raise ForeignPin(folder, "a file in place of a folder")
        descriptors = {}
        with contextlib.ExitStack() as on_error:
            for name, path in self.paths(code).items():
                if descriptor := self.open(path):
                    on_error.callback(descriptor.close)
                    descriptors[name] = descriptor
                    if name in MAPS and (descriptor.name, MapShape.of(descriptor)) != (name, MAPS[name]):
                        raise ForeignPin(path, f"a map {descriptor.name!r} of another type or size")
            on_error.pop_all()
        return descriptors

    def load(self, code: bytes, loader: Loader) -> dict[str, Descriptor]:
        """Open all maps and programs, loading and pinning them where necessary. The caller closes them."""
        paths = self.paths(code)
        existing_descriptors = self.open_existing(code)
        if existing_descriptors.keys() == paths.keys():
            return existing_descriptors
        with contextlib.ExitStack() as on_error:
            maps = {name: descriptor for name, descriptor in existing_descriptors.items() if name in MAPS}
            for name in existing_descriptors.keys() - maps.keys():
                existing_descriptors[name].close()
            for descriptor in maps.values():
                on_error.callback(descriptor.close)
            loaded = loader.load(code, maps)
            for descriptor in loaded.values():
                on_error.callback(descriptor.close)
            # Programs go first and come last, so that a complete set of pins always belongs together.
            for path, _ in self.managed("programs"):
                path.unlink()
            self._root.mkdir(mode=0o700, parents=True, exist_ok=True)
            for name in _FOLDERS:
                (self._folder / name).mkdir(mode=0o700, parents=True, exist_ok=True)
            for name, path in paths.items():
                if name in loaded:
                    loaded[name].pin(path)
            on_error.pop_all()
        return maps | loaded

    def open(self, path: Path) -> Descriptor | None:
        """Open a managed pin, or return None if nothing is at the path."""
        if path.is_symlink() or path.is_dir():
            raise ForeignPin(path, "a folder or symbolic link")
        descriptor = _open_pinned(path)
        kind, prefix = _FOLDERS[path.parent.name]
        if descriptor is None or (
            descriptor.kind == kind
            and (tcx.is_tcx(descriptor) if kind == "link" else descriptor.name.startswith(prefix))
        ):
            return descriptor
        descriptor.close()
        raise ForeignPin(path, f"a BPF {descriptor.kind} {descriptor.name!r}")

    def managed(self, *folders: str) -> Iterator[tuple[Path, Descriptor]]:
        """Yield the managed pins in some folders. Each descriptor is open until the next is yielded."""
        for folder in folders:
            yield from self.opened(sorted((self._folder / folder).glob("*")))

    def opened(self, paths: Iterable[Path]) -> Iterator[tuple[Path, Descriptor]]:
        """Do the same for some paths."""
        for path in paths:
            try:
                descriptor = self.open(path) if path.name.startswith(_FOLDERS[path.parent.name][1]) else None
            except ForeignPin:
                continue
            if descriptor is not None:
                with contextlib.closing(descriptor):
                    yield path, descriptor

    def remove(self) -> None:
        """Detach the links, and remove the managed pins and the folders that are then empty."""
        for path, descriptor in self.managed(*_FOLDERS):
            if descriptor.kind == "link":
                tcx.detach(descriptor)
            path.unlink()
        for folder in (*(self._folder / name for name in _FOLDERS), self._folder):
            _remove_if_empty(folder)


def inodes(folder: Path) -> dict[str, int]:
    """List a folder's pins. A pin cannot be changed, so the same inode means the same object."""
    try:
        with os.scandir(folder) as entries:
            return {entry.name: entry.inode() for entry in entries}
    except (FileNotFoundError, NotADirectoryError):
        return {}


def _open_pinned(path: Path) -> Descriptor | None:
    try:
        return Descriptor.pinned(path)
    except PermissionError as problem:
        if problem.errno != errno.EACCES:
            raise
        raise PinsUnreachable(
            f"access to {path} is denied, as SELinux does if an agent with other categories created it",
            hint="run the agent with the SELinux level s0-s0:c0.c1023 (Helm: the default of seLinuxLevel), or reboot "
            "the node, which removes the programs",
        ) from problem


def _versions(root: Path) -> list[int]:
    names = (_VERSION.fullmatch(path.name) for path in root.glob("v*") if not path.is_symlink())
    return sorted(int(name[1]) for name in names if name)


def _is_bpffs(path: Path) -> bool:
    statfs = ctypes.create_string_buffer(256)
    if ctypes.CDLL(None).statfs(os.fsencode(path), statfs):
        return False
    return bool(struct.unpack_from("=I", statfs)[0] == _BPF_FS_MAGIC)


def _forbidden_name(root: Path) -> str | None:
    """Return the first name in `root` that is on bpffs and has a dot. Even looking it up fails with EPERM."""
    existing = _nearest_existing(root)
    name = next((part for part in root.relative_to(existing).parts if "." in part and part != ".."), None)
    return name if name and _is_bpffs(existing) else None


def _nearest_existing(path: Path) -> Path:
    return next(ancestor for ancestor in (path, *path.parents) if os.access(ancestor, os.F_OK))


def _remove_if_empty(folder: Path) -> None:
    with contextlib.suppress(OSError):
        folder.rmdir()
