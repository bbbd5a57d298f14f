"""tcx links (Linux 6.6), in the calling thread's network namespace. Functions raise OSError."""

from __future__ import annotations

import struct
from typing import Final

from netqos.linux.ebpf.syscall import Descriptor, call

_QUERY = 16
_LINK_CREATE = 28
_LINK_UPDATE = 29
_LINK_DETACH = 34
_ATTACH_TYPES: Final = {"ingress": 46, "egress": 47}
_LINK_TYPE_TCX: Final = 11
_BEFORE_ALL: Final = 8  # BPF_F_BEFORE without a program to be relative to
_AFTER_ID: Final = 16 | 32  # BPF_F_AFTER | BPF_F_ID
_LOOPBACK: Final = 1


def is_supported() -> bool:
    """Check whether the kernel has tcx and this process may use it."""
    try:
        call(_QUERY, "II56x", _LOOPBACK, _ATTACH_TYPES["ingress"])
    except OSError:
        return False
    return True


def attach(program: Descriptor, ifindex: int, hook: str, *, after_id: int = 0) -> Descriptor:
    """Attach a program first on the hook, or directly after another. It stays while the link is open or pinned."""
    position = _AFTER_ID if after_id else _BEFORE_ALL
    return Descriptor(
        call(_LINK_CREATE, "IIIII", program.fd, ifindex, _ATTACH_TYPES[hook], position, after_id)
    )


def swap(link: Descriptor, program: Descriptor) -> None:
    """Replace a link's program atomically, keeping its position."""
    call(_LINK_UPDATE, "II", link.fd, program.fd)


def detach(link: Descriptor) -> None:
    """Detach a link now. Removing its pin alone would detach it some time later."""
    call(_LINK_DETACH, "I", link.fd)


def is_tcx(link: Descriptor) -> bool:
    """Check the type of a link."""
    return bool(struct.unpack_from("=I", link.info)[0] == _LINK_TYPE_TCX)


def target(link: Descriptor) -> tuple[int, int]:
    """Return a link's program id and ifindex. The ifindex is 0 if the link was detached or its device deleted."""
    program_id, ifindex = struct.unpack_from("=I4xI", link.info, 8)
    return program_id, ifindex
