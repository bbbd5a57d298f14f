"""The backend's BPF programs, assembled here so that it needs no compiler and no libbpf.

`PROGRAMS` selects the packets to redirect to the IFB: those with a classid of the ingress tree. `OTHERS` has the
classifier of the egress limiters (`netqos_tc.plan.within_node`), and the programs for WireGuard (`plan.tunnels`).

Traffic within the node has no ingress classid and skips the IFB. A classifier only matches; mirred does the redirect,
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
_IFINDEX: Final = 40
_HASH: Final = 68
_SOCKET: Final = 168
_SET_HASH: Final = 48  # BPF_FUNC_set_hash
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
_CHECK_DEVICE_IN_R2: Final[_Instructions] = (
    (0x62, 0x0A, -4, 0),  # mtu on the stack = 0: check the packet's own length
    (0xBF, 0xA3, 0, 0),  # r3 = r10
    (0x07, 0x03, 0, -4),  # r3 -= 4
    (0xB7, 0x04, 0, 0),
    (0xB7, 0x05, 0, 0),
    (0x85, 0x00, 0, _CHECK_MTU),
    (0xBF, 0x01, 0, 0),  # r1 = r0: negative if the device does not exist
    (0xB7, 0x00, 0, 0),
    (0xC5, 0x01, 1, 0),  # if r1 < 0, jump to exit
)
_CHECK_IFB: Final[_Instructions] = ((0xB7, 0x02, 0, handles.IFB_INDEX), *_CHECK_DEVICE_IN_R2)
_CHECK_LIMITER_IFB: Final[_Instructions] = (
    (0x61, 0x12, _IFINDEX, 0),  # r2 = skb->ifindex
    (0x07, 0x02, 0, handles.LIMITER_IFB_BASE),  # r2 += the base
    *_CHECK_DEVICE_IN_R2,
)
_NEXT_FILTER: Final = _MATCH  # in direct-action mode, -1 is TC_ACT_UNSPEC

# The hash is `minor << 16 | major`, because the kernel chooses a transmit queue by its upper bits.
_SAVE_CLASS: Final[_Instructions] = (
    (0x61, 0x12, _PRIORITY, 0),  # r2 = skb->priority
    (0xBF, 0x23, 0, 0),  # r3 = r2
    (0x77, 0x03, 0, 16),  # r3 >>= 16
    (0x15, 0x03, 1, handles.MAJOR),  # if r3 == 4e51, skip one instruction
    (0xB7, 0x02, 0, handles.UNKNOWN),  # r2 = the leaf for unclassified packets
    (0x64, 0x02, 0, 16),  # r2 <<= 16, in 32 bits
    (0x44, 0x02, 0, handles.MAJOR),  # r2 |= 4e51
    (0x85, 0x00, 0, _SET_HASH),
)
# Any flow's hash may end in 4e51 by chance. Only a tunnel's packets also count as the host's and have no socket.
_RESTORE_CLASS: Final[_Instructions] = (
    (0x61, 0x12, _PRIORITY, 0),  # r2 = skb->priority
    (0x55, 0x02, 9, handles.class_id(handles.HOST)),  # if r2 is not the host's class, jump to the end
    (0x79, 0x12, _SOCKET, 0),  # r2 = skb->sk
    (0x55, 0x02, 7, 0),  # if r2 != NULL, jump to the end
    (0x61, 0x12, _HASH, 0),  # r2 = skb->hash
    (0xBF, 0x23, 0, 0),  # r3 = r2
    (0x57, 0x03, 0, 0xFFFF),  # r3 &= ffff
    (0x55, 0x03, 3, handles.MAJOR),  # if r3 != 4e51, jump to the end
    (0x77, 0x02, 0, 16),  # r2 >>= 16
    (0x47, 0x02, 0, handles.ROOT),  # r2 |= 4e51:0
    (0x63, 0x21, _PRIORITY, 0),  # skb->priority = r2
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

LIMITER: Final = "limiter"
OTHERS: Final = {
    LIMITER: (_assemble(_CHECK_LIMITER_IFB, _MATCH), _assemble(_MATCH)),
    handles.SAVE_CLASS: (_assemble(_SAVE_CLASS, _NEXT_FILTER),),
    handles.RESTORE_CLASS: (_assemble(_RESTORE_CLASS, _NEXT_FILTER),),
}


def load(name: str = "") -> int | None:
    """Load the IFB's classifier or one of `OTHERS`. Return a descriptor that the caller closes, or None."""
    for code in OTHERS[name] if name else PROGRAMS:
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
    """Loads each program on first use. Filters keep their own reference to it after `close`."""

    def __init__(self) -> None:
        """Start without a loaded program."""
        self._descriptors: dict[str, int] = {}

    def descriptor(self, name: str = "") -> int:
        """Return the descriptor of the IFB's classifier or one of `OTHERS`. Raises `OSError` if loading fails."""
        if name not in self._descriptors:
            loaded = load(name)
            if loaded is None:
                raise OSError(
                    ctypes.get_errno(), f"cannot load the BPF program {name or 'for the IFB redirect'}"
                )
            self._descriptors[name] = loaded
        return self._descriptors[name]

    def close(self) -> None:
        """Close the descriptors."""
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])
