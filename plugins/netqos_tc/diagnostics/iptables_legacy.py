"""Read the CLASSIFY rules of iptables-legacy's mangle tables, which nftables does not show.

The kernel hands out a table as one blob through getsockopt(2). Layouts are from x_tables.h, ip_tables.h and
ip6_tables.h in include/uapi/linux. Asking for a table creates it and registers its hooks, so a
table is read only if /proc/net lists it already.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

TABLE: Final = "mangle"
PRIORITY: Final = -150
"""NF_IP_PRI_MANGLE, the same at every hook."""

BUILT_IN_CHAINS: Final = ("PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING")
"""In the order of their hook numbers."""

_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_GET_INFO = 64
_GET_ENTRIES = 65
_INFO: Final = struct.Struct("=32sI5I5III")  # struct ipt_getinfo
_ENTRIES: Final = struct.Struct("@32sI0Q")  # struct ipt_get_entries, padded to the alignment of an entry
_OFFSETS: Final = struct.Struct("=HH")  # target_offset and next_offset in struct ipt_entry
_TARGET: Final = struct.Struct("=H29sx")  # struct xt_entry_target


@dataclass(frozen=True, slots=True, kw_only=True)
class Family:
    """An address family's variant of the interface. `number` is its NFPROTO value."""

    number: int
    program: str
    names_file: str
    level: int
    offsets_at: int


FAMILIES: Final = (
    Family(
        number=socket.AF_INET,
        program="iptables-legacy",
        names_file="ip_tables_names",
        level=socket.IPPROTO_IP,
        offsets_at=88,
    ),
    Family(
        number=socket.AF_INET6,
        program="ip6tables-legacy",
        names_file="ip6_tables_names",
        level=socket.IPPROTO_IPV6,
        offsets_at=140,
    ),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClassifyRule:
    """A rule with the target CLASSIFY. `number` counts from 1 in its chain, as `iptables -D` does."""

    chain: str
    number: int
    classid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A table's CLASSIFY rules. `callers` maps a chain to the chains that jump to it."""

    rules: tuple[ClassifyRule, ...]
    callers: Mapping[str, set[str]]


class MangleReader:
    """Reads one family's mangle table in the network namespace in which the reader was created."""

    def __init__(self, family: Family) -> None:
        """Open a socket that is never bound or connected; it only carries the getsockopt calls."""
        self.family = family
        self._socket: socket.socket | None = None
        self._names: int | None = None
        with contextlib.suppress(OSError):  # a kernel without IPv6
            self._socket = socket.socket(family.number, socket.SOCK_DGRAM)
        self._exists()

    def read(self) -> Table | None:
        """Return the table, or None if it is absent or has no CLASSIFY rule.

        Raises `OSError` if the table changes while it is read.
        """
        if self._socket is None or not self._exists():
            return None
        info = self._get(self._socket, _GET_INFO, TABLE.encode().ljust(_INFO.size, b"\0"))
        _name, _hooks, *starts, _count, size = _INFO.unpack(info)
        request = _ENTRIES.pack(TABLE.encode(), size) + bytes(size)
        blob = self._get(self._socket, _GET_ENTRIES, request)[_ENTRIES.size :]
        if b"CLASSIFY\0" not in blob:
            return None
        return _parse(blob, dict(zip(starts, BUILT_IN_CHAINS, strict=False)), self.family)

    def close(self) -> None:
        """Close the socket and the list of tables."""
        if self._socket is not None:
            self._socket.close()
        if self._names is not None:
            os.close(self._names)
        self._socket = self._names = None

    def _exists(self) -> bool:
        """Check the list of tables. Its file appears only once the kernel module is loaded."""
        try:
            if self._names is None:
                self._names = os.open(f"/proc/thread-self/net/{self.family.names_file}", os.O_RDONLY)
            return TABLE.encode() in os.pread(self._names, 4096, 0).split()
        except OSError:
            return False

    def _get(self, channel: socket.socket, option: int, request: bytes) -> bytes:
        """Call getsockopt with a filled buffer, which `socket.getsockopt` cannot do."""
        buffer = ctypes.create_string_buffer(request, len(request))
        length = ctypes.c_uint32(len(request))
        if _LIBC.getsockopt(channel.fileno(), self.family.level, option, buffer, ctypes.byref(length)):
            code = ctypes.get_errno()
            raise OSError(code, os.strerror(code))
        return buffer.raw


def _parse(blob: bytes, built_in: Mapping[int, str], family: Family) -> Table:
    """Collect the rules and jumps; `built_in` maps the offset of each built-in chain to its name."""
    starts = dict(built_in)
    rules: list[ClassifyRule] = []
    jumps: list[tuple[str, int]] = []
    chain = ""
    number = 0
    for offset, end, target, data in _entries(blob, family):
        if offset in starts:
            chain = starts[offset]
            number = 0
        number += 1
        if target == "ERROR":  # precedes a user-defined chain and holds its name
            starts[end] = _text(data)
        elif target == "CLASSIFY":
            rules.append(ClassifyRule(chain=chain, number=number, classid=struct.unpack_from("=I", data)[0]))
        elif not target:  # the standard target: a negative verdict, or the offset to jump to
            jumps.append((chain, struct.unpack_from("=i", data)[0]))
    callers: dict[str, set[str]] = {}
    for caller, destination in jumps:
        if destination in starts:
            callers.setdefault(starts[destination], set()).add(caller)
    return Table(rules=tuple(rules), callers=callers)


def _entries(blob: bytes, family: Family) -> Iterator[tuple[int, int, str, bytes]]:
    """Yield each entry's start and end offset, and its target's name and data."""
    offset = 0
    while offset < len(blob):
        target_at, length = _OFFSETS.unpack_from(blob, offset + family.offsets_at)
        if not length:
            raise ValueError(f"the entry at offset {offset} of the mangle table is empty")
        _size, name = _TARGET.unpack_from(blob, offset + target_at)
        end = offset + length
        yield offset, end, _text(name), blob[offset + target_at + _TARGET.size : end]
        offset = end


def _text(raw: bytes) -> str:
    return raw.partition(b"\0")[0].decode(errors="replace")
