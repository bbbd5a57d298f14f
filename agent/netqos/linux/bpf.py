"""Load BPF programs and list those attached through tcx (Linux 6.6), with bpf(2); include/uapi/linux/bpf.h.

Listing needs CAP_NET_ADMIN in the initial user namespace, and reading names needs CAP_SYS_ADMIN. Without them the
results are empty.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import re
import struct
from dataclasses import dataclass
from functools import cache
from typing import Final

_SYSCALL: Final = {"x86_64": 321, "aarch64": 280, "riscv64": 280, "s390x": 351, "ppc64le": 361}
_PROG_LOAD: Final = 5
INSTRUCTION: Final = struct.Struct("=BBhi")
"""struct bpf_insn on little-endian machines: opcode, registers (source in the high nibble), offset, immediate."""

_PROG_GET_FD = 13
_MAP_GET_FD = 14
_GET_INFO = 15
_QUERY = 16
_ATTACH: Final = {"ingress": 46, "egress": 47}  # BPF_TCX_INGRESS and _EGRESS
_MAX_IDS: Final = 64
_INFO_BYTES: Final = 256
_PROG_NAME: Final = slice(64, 80)
_MAP_NAME: Final = slice(24, 40)

UNLISTED: Final[set[int]] = set()
"""The ids of the daemon's programs that belong to no backend. `attached` leaves them out, as they divert no packet."""


def kernel_version() -> tuple[int, ...]:
    """Return the running kernel's major and minor version, for behaviour that cannot be probed."""
    return tuple(int(part) for part in re.findall(r"\d+", platform.release())[:2])


def counts_peer_redirects() -> bool:
    """Check whether a veth counts what `bpf_redirect_peer` delivers to it (Linux 6.7).

    Trying it would take a second network namespace, and so CAP_SYS_ADMIN.
    """
    return kernel_version() >= (6, 7)


def call(command: int, attributes: bytearray) -> int:
    """Call bpf(2) and return its result. The kernel may write output fields into `attributes`.

    Raises OSError, with ENOSYS if the system call's number is unknown for this architecture.
    """
    number = _SYSCALL.get(platform.machine())
    if number is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    buffer = (ctypes.c_char * len(attributes)).from_buffer(attributes)
    result = int(_libc().syscall(number, command, ctypes.byref(buffer), len(attributes)))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"bpf(2), command {command}: {os.strerror(code)}")
    return result


def load(kind: int, code: bytes, name: str) -> int:
    """Load a program of type `kind` (BPF_PROG_TYPE_*) and return a descriptor, which the caller closes.

    The name is truncated to 15 bytes. Raises OSError if the kernel rejects the program.
    """
    instructions = ctypes.create_string_buffer(code, len(code))
    license_ = ctypes.create_string_buffer(b"GPL")
    attributes = struct.pack(
        "=IIQQIIQII16s",
        *(kind, len(code) // INSTRUCTION.size, ctypes.addressof(instructions), ctypes.addressof(license_)),
        *(0, 0, 0, 0, 0, name.encode()[:15]),
    )
    return call(_PROG_LOAD, bytearray(attributes))


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """A loaded program, with the names of the maps that it uses."""

    id: int
    name: str = ""
    maps: tuple[str, ...] = ()


def attached(device: int, hook: str, *, with_unlisted: bool = False) -> tuple[int, ...]:
    """Return the ids of the tcx programs on a device's `ingress` or `egress`, in the caller's namespace."""
    ids = (ctypes.c_uint32 * _MAX_IDS)()
    query = bytearray(
        struct.pack(
            "=IIIIQIIQQQQ", device, _ATTACH[hook], 0, 0, ctypes.addressof(ids), _MAX_IDS, 0, 0, 0, 0, 0
        )
    )
    try:
        call(_QUERY, query)
    except OSError:
        return ()
    (count,) = struct.unpack_from("=I", query, 24)
    return tuple(
        identity for identity in ids[: min(count, _MAX_IDS)] if with_unlisted or identity not in UNLISTED
    )


def program(identity: int) -> Program:
    """Describe a program. Only the id is set if this process may not inspect it."""
    maps = (ctypes.c_uint32 * _MAX_IDS)()
    info = _info(_PROG_GET_FD, identity, map_ids=maps)
    if info is None:
        return Program(id=identity)
    (count,) = struct.unpack_from("=I", info, 52)
    map_infos = (_info(_MAP_GET_FD, map_id) for map_id in maps[: min(count, _MAX_IDS)])
    return Program(
        id=identity,
        name=_name(info[_PROG_NAME]),
        maps=tuple(_name(map_info[_MAP_NAME]) for map_info in map_infos if map_info is not None),
    )


def _info(get_fd: int, identity: int, map_ids: ctypes.Array[ctypes.c_uint32] | None = None) -> bytes | None:
    """Return the struct bpf_prog_info or bpf_map_info of the object with this id."""
    try:
        descriptor = call(get_fd, bytearray(struct.pack("=III", identity, 0, 0)))
    except OSError:
        return None
    info = ctypes.create_string_buffer(_INFO_BYTES)
    if map_ids is not None:
        struct.pack_into("=IQ", info, 52, _MAX_IDS, ctypes.addressof(map_ids))
    request = bytearray(struct.pack("=IIQ", descriptor, _INFO_BYTES, ctypes.addressof(info)))
    try:
        call(_GET_INFO, request)
    except OSError:
        return None
    finally:
        os.close(descriptor)
    return info.raw


def _name(raw: bytes) -> str:
    return raw.split(b"\0", 1)[0].decode("ascii", "replace")
