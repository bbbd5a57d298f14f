"""The cls_bpf classifier that selects packets to redirect to the IFB: those with a classid of the ingress tree.

Traffic within the node has no such classid and skips the IFB. The program only matches; mirred does the redirect,
because an IFB accepts packets from nothing else.

A redirect to a deleted device drops every packet. The program therefore first checks that the IFB exists, with
bpf_check_mtu (Linux 5.12), so traffic passes unshaped if the IFB is deleted while no daemon runs. No helper can
detect an IFB that is down. If the program cannot be loaded (no CAP_BPF or CONFIG_NET_CLS_BPF), a u32 filter redirects
everything, and traffic within the node passes through an unlimited leaf of the IFB.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
from typing import Final

from netqos.linux import bpf
from netqos_tc.model import handles

_SCHED_CLS: Final = 3  # BPF_PROG_TYPE_SCHED_CLS
_PRIORITY: Final = 32  # the offset of skb->priority in struct __sk_buff
_CHECK_MTU: Final = 163  # BPF_FUNC_check_mtu

# Fields are in the order of `bpf.INSTRUCTION`.
_Instructions = tuple[tuple[int, int, int, int], ...]
_LOAD_MAJOR: Final[_Instructions] = (
    (0x61, 0x12, _PRIORITY, 0),  # r2 = skb->priority
    (0x77, 0x02, 0, 16),  # r2 >>= 16
    (0xB7, 0x00, 0, 0),  # r0 = 0: no match
)
_MATCH: Final[_Instructions] = (
    (0xB7, 0x00, 0, -1),  # r0 = -1: match
    (0x95, 0x00, 0, 0),  # exit
)
_CHECK_IFB: Final[_Instructions] = (
    (0x62, 0x0A, -4, 0),  # mtu on the stack = 0: check the packet's own length
    (0xB7, 0x02, 0, handles.IFB_INDEX),
    (0xBF, 0xA3, 0, 0),  # r3 = r10
    (0x07, 0x03, 0, -4),  # r3 -= 4
    (0xB7, 0x04, 0, 0),
    (0xB7, 0x05, 0, 0),
    (0x85, 0x00, 0, _CHECK_MTU),
    (0xBF, 0x01, 0, 0),  # r1 = r0: negative if the device does not exist
    (0xB7, 0x00, 0, 0),
    (0xC5, 0x01, 1, 0),  # if r1 < 0, jump to exit
)


def _assemble(*parts: _Instructions) -> bytes:
    return b"".join(bpf.INSTRUCTION.pack(*instruction) for part in parts for instruction in part)


def _skip_unless_ingress(length: int) -> _Instructions:
    return ((0x55, 0x02, length, handles.INGRESS_MAJOR),)  # if r2 != 4e52, jump to exit


PROGRAMS: Final = (
    _assemble(_LOAD_MAJOR, _skip_unless_ingress(len(_CHECK_IFB) + 1), _CHECK_IFB, _MATCH),
    _assemble(_LOAD_MAJOR, _skip_unless_ingress(1), _MATCH),
)
"""The program, and its fallback for kernels without bpf_check_mtu."""


def load() -> int | None:
    """Load the program and return a descriptor that the caller closes, or None if it cannot be loaded."""
    for code in PROGRAMS:
        with contextlib.suppress(OSError):
            return bpf.load(_SCHED_CLS, code, "netqos")
    return None


def loadable() -> tuple[bool, bool]:
    """Check whether this process can load a program, and whether it can load the one that fails open."""
    for code in PROGRAMS:
        with contextlib.suppress(OSError):
            os.close(bpf.load(_SCHED_CLS, code, "netqos"))
            return True, code is PROGRAMS[0]
    return False, False


class BpfClassifier:
    """Loads the program on first use. Filters keep their own reference to it after `close`."""

    def __init__(self) -> None:
        """Start without a loaded program."""
        self._descriptor: int | None = None

    def descriptor(self) -> int:
        """Return the program's descriptor. Raises `OSError` if it cannot be loaded."""
        if self._descriptor is None:
            self._descriptor = load()
        if self._descriptor is None:
            raise OSError(ctypes.get_errno(), "cannot load the BPF classifier for the IFB redirect")
        return self._descriptor

    def close(self) -> None:
        """Close the descriptor."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None
