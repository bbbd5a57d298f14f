"""BPF maps, programs and links as file descriptors; include/uapi/linux/bpf.h.

Nothing here opens an object by its id, which would need CAP_SYS_ADMIN.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import math
import os
import struct
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple
from weakref import WeakSet

from netqos.linux import bpf
from netqos.linux.ebpf.errors import KernelError, MapFull, MissingCapabilities

HASH = 1
ARRAY = 2
PERCPU_HASH = 5
PERCPU_ARRAY = 6
LRU_HASH = 9
LPM_TRIE = 11

_LOOKUP = 1
_UPDATE = 2
_DELETE = 3
_NEXT_KEY = 4
_PIN = 6
_GET_PINNED = 7
_GET_INFO = 15
_LOOKUP_BATCH = 24
_ENOTSUPP: Final = 524  # include/linux/errno.h
_CAPABILITIES: Final = {"CAP_NET_ADMIN": 12, "CAP_BPF": 39, "CAP_PERFMON": 38}
_CAP_SYS_ADMIN: Final = 21


def call(command: int, layout: str, *fields: int) -> int:
    """Call bpf(2) with the fields of a `union bpf_attr`, packed by a `struct` layout. Raises OSError."""
    return bpf.call(command, bytearray(struct.pack(f"={layout}", *fields)))


def missing_capabilities() -> tuple[str, ...]:
    """Return the capabilities that loading and attaching need and this thread lacks."""
    status = Path("/proc/thread-self/status").read_text(encoding="utf-8", errors="replace")
    held = int(status.partition("\nCapEff:")[2].split()[0], 16)
    if held >> _CAP_SYS_ADMIN & 1:
        held |= 1 << _CAPABILITIES["CAP_BPF"] | 1 << _CAPABILITIES["CAP_PERFMON"]
    return tuple(name for name, bit in _CAPABILITIES.items() if not held >> bit & 1)


@contextlib.contextmanager
def attempting(attempt: str) -> Iterator[None]:
    """Translate an OSError into `MissingCapabilities` or `KernelError`."""
    try:
        yield
    except OSError as error:
        if error.errno == errno.EPERM:
            raise MissingCapabilities(missing_capabilities()) from error
        raise KernelError(attempt, error.errno) from error


class Descriptor:
    """An open BPF object. `kind` is `map`, `prog` or `link`, and `info` its `struct bpf_*_info` when it was opened."""

    def __init__(self, fd: int) -> None:
        """Take ownership of `fd`."""
        self.fd = fd
        self.kind = Path(f"/proc/self/fd/{fd}").readlink().name.removeprefix("anon_inode:bpf")[1:]
        info = ctypes.create_string_buffer(80)
        call(_GET_INFO, "IIQ", fd, len(info), ctypes.addressof(info))
        self.info = info.raw
        self.id: int = struct.unpack_from("=I", self.info, 4)[0]
        if self.kind == "prog":
            with _PROGRAMS_LOCK:
                _PROGRAMS.add(self)

    @classmethod
    def pinned(cls, path: Path) -> Descriptor | None:
        """Open the object that is pinned at `path`, or return None if there is no such file."""
        name = ctypes.create_string_buffer(os.fsencode(path))
        try:
            return cls(call(_GET_PINNED, "Q", ctypes.addressof(name)))
        except FileNotFoundError:
            return None

    @property
    def name(self) -> str:
        """The name of a map or program, which the kernel cuts to 15 bytes."""
        start = {"map": 24, "prog": 64}.get(self.kind)
        return self.info[start : start + 16].partition(b"\0")[0].decode() if start else ""

    def pin(self, path: Path) -> None:
        """Pin the object, so that it outlives the process."""
        name = ctypes.create_string_buffer(os.fsencode(path))
        call(_PIN, "QI", ctypes.addressof(name), self.fd)

    def close(self) -> None:
        """Close the descriptor, if it is still open."""
        if self.fd >= 0:
            os.close(self.fd)
            self.fd = -1


_PROGRAMS: Final = WeakSet[Descriptor]()
_PROGRAMS_LOCK: Final = threading.Lock()


def open_programs() -> dict[int, Descriptor]:
    """Return the programs that this process has open, by id. They stay their owners' to close."""
    with _PROGRAMS_LOCK:
        return {program.id: program for program in _PROGRAMS if program.fd >= 0}


@dataclass(frozen=True, slots=True)
class MapShape:
    """A map's type and sizes."""

    type: int
    key_bytes: int
    value_bytes: int
    entries: int

    @classmethod
    def of(cls, descriptor: Descriptor) -> MapShape:
        """Read the shape of an open map."""
        return cls(*struct.unpack_from("=I4xIII", descriptor.info))


class _Joined(NamedTuple):
    """The keys and the values of several entries."""

    keys: bytes
    values: bytes


class Map:
    """A map whose keys and values are bytes. A per-CPU value is the values of all possible CPUs, joined."""

    def __init__(self, descriptor: Descriptor) -> None:
        """Wrap a descriptor, which the caller closes."""
        self._descriptor = descriptor
        self._name = descriptor.name
        self._shape = MapShape.of(descriptor)
        self.value_bytes = self._shape.value_bytes * (
            possible_cpus() if self._shape.type in {PERCPU_HASH, PERCPU_ARRAY} else 1
        )

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, or None."""
        value = ctypes.create_string_buffer(self.value_bytes)
        with attempting(f"read BPF map {self._name}"):
            return value.raw if self._call(_LOOKUP, key, value) else None

    def set(self, key: bytes, value: bytes) -> None:
        """Add or replace an entry. A short value is filled with zeros. Raises `MapFull`."""
        with attempting(f"write BPF map {self._name}"):
            try:
                self._call(_UPDATE, key, ctypes.create_string_buffer(value, self.value_bytes))
            except OSError as error:
                if error.errno in {errno.E2BIG, errno.ENOSPC}:
                    raise MapFull(self._name, self._shape.entries) from error
                raise

    def delete(self, key: bytes) -> bool:
        """Delete an entry, and return whether it existed."""
        with attempting(f"remove an entry of BPF map {self._name}"):
            return self._call(_DELETE, key, None)

    def keys(self) -> Iterator[bytes]:
        """Yield all keys, with one system call each. For a trie, which has no batch lookup before Linux 5.13."""
        key = None
        following = ctypes.create_string_buffer(self._shape.key_bytes)
        with attempting(f"list BPF map {self._name}"):
            while self._call(_NEXT_KEY, key, following):
                key = following.raw
                yield key

    def items(self, first: int | None = None, *, is_trimmed: bool = False) -> list[tuple[bytes, bytes]]:
        """Return all entries of a hash or an array, or only the `first` of an array.

        With `is_trimmed`, the zeroed entries at an array's end are left out.
        """
        key_bytes = self._shape.key_bytes
        value_bytes = self.value_bytes
        keys, values = self._read(first or self._shape.entries)
        used_bytes = len(values.rstrip(b"\0") if is_trimmed else values)
        return [
            (keys[i * key_bytes : (i + 1) * key_bytes], values[i * value_bytes : (i + 1) * value_bytes])
            for i in range(math.ceil(used_bytes / value_bytes))
        ]

    def _read(self, entries: int) -> _Joined:
        with attempting(f"read BPF map {self._name}"):
            try:
                return self._read_batch(entries)
            except OSError as error:
                # Linux 5.10 has no batch lookup for a per-CPU array.
                if error.errno != _ENOTSUPP or self._shape.type != PERCPU_ARRAY:
                    raise
        keys = [struct.pack("=I", index) for index in range(entries)]
        return _Joined(keys=b"".join(keys), values=b"".join(self.get(key) or b"" for key in keys))

    def _read_batch(self, entries: int) -> _Joined:
        key_bytes = self._shape.key_bytes
        value_bytes = self.value_bytes
        buffers = [
            ctypes.create_string_buffer(size) for size in (8, key_bytes * entries, value_bytes * entries)
        ]
        request = bytearray(
            struct.pack("=QQQQIIQQ", 0, *map(ctypes.addressof, buffers), entries, self._descriptor.fd, 0, 0)
        )
        with contextlib.suppress(FileNotFoundError):
            bpf.call(_LOOKUP_BATCH, request)  # ENOENT marks the last batch
        (count,) = struct.unpack_from("=I", request, 32)
        keys = ctypes.string_at(buffers[1], count * key_bytes)
        values = ctypes.string_at(buffers[2], count * value_bytes)
        return _Joined(keys=keys, values=values)

    def _call(self, command: int, key: bytes | None, value: ctypes.Array[ctypes.c_char] | None) -> bool:
        """Run a command on one element. Return False if the element does not exist."""
        key_buffer = None if key is None else ctypes.create_string_buffer(key, self._shape.key_bytes)
        addresses = (0 if buffer is None else ctypes.addressof(buffer) for buffer in (key_buffer, value))
        try:
            call(command, "I4xQQ", self._descriptor.fd, *addresses)
        except FileNotFoundError:
            return False
        return True


@cache
def possible_cpus() -> int:
    """Return the number of values in an element of a per-CPU map."""
    ranges = Path("/sys/devices/system/cpu/possible").read_text(encoding="ascii").strip().split(",")
    return sum(int(cpu_range.split("-")[-1]) - int(cpu_range.split("-")[0]) + 1 for cpu_range in ranges)
