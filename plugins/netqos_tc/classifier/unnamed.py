"""Refer to devices and cgroups in nftables so that `nft list ruleset` prints no name of theirs.

nft prints an ifindex as the device's name, and a cgroup's id as its path. It cannot load such a listing while the
device or the cgroup is missing, as they are early in a boot. An administrator who saves the firewall with netqos's
tables in it would then boot without any firewall. So the rules use numbers that nft does not translate:

    iif "eth1"                        becomes   iif | 0x40000000 == 0x40000003
    fwd to "netqos-ifb"               becomes   fwd to numgen random mod 1 offset 1313996800
    socket cgroupv2 level 2 map @cg2  becomes   jhash socket cgroupv2 level 2 mod 4294967295 seed 0x1 map @cg2

Only the device of a netdev chain must be given by its name. Linux accepts a missing one from version 6.16.
"""

from __future__ import annotations

import struct
import sys
from functools import lru_cache
from typing import Final

_NO_DEVICE_BIT: Final = 0x40000000
"""Turns an ifindex into a number that no device has. The kernel counts its indexes up from 1."""

CGROUP_KEY_TYPE: Final = "numgen random mod 1"
"""The `typeof` of a cgroup map's key, which is a plain 32-bit number. nft 1.0.6 crashes on `typeof jhash`."""

CGROUP_KEY_BYTES: Final = 4

_MAX_U32: Final = 2**32 - 1
_SEED: Final = 1
_JHASH_START: Final = 0xDEADBEEF
_JHASH_ROTATIONS: Final = (14, 11, 25, 16, 4, 14, 24)


def device_field(field: str) -> str:
    """Return the expression for `iif` or `oif` that is compared with a `device_value`."""
    return f"{field} | 0x{_NO_DEVICE_BIT:08x}"


def device_value(ifindex: int) -> str:
    """Return the value that `device_field` has for a device."""
    return f"0x{ifindex | _NO_DEVICE_BIT:08x}"


def target_device(ifindex: int) -> str:
    """Return an expression for `fwd to` or `dup to` whose value is always this ifindex."""
    return f"numgen random mod 1 offset {ifindex}"


def cgroup_field(level: int) -> str:
    """Return the expression whose value is the `cgroup_key` of a socket's cgroup at this level.

    A hash is the only expression that nft accepts a cgroup for and that yields a plain number. Among a thousand
    cgroups of one level, the chance that another shares a given one's key is one in four million.
    """
    return f"jhash socket cgroupv2 level {level} mod {_MAX_U32} seed 0x{_SEED:x}"


@lru_cache(maxsize=4096)
def cgroup_key(cgroup_id: int) -> int:
    """Compute `cgroup_field` for a cgroup: the lookup3 hash of its id, scaled as in net/netfilter/nft_hash.c."""
    encoded = cgroup_id.to_bytes(8, sys.byteorder)
    start = _JHASH_START + len(encoded) + _SEED
    words: list[int] = [(start + word) & _MAX_U32 for word in (*struct.unpack("<II", encoded), 0)]
    for step, bits in enumerate(_JHASH_ROTATIONS):
        source = words[(step + 1) % 3]
        target = (step + 2) % 3
        rotated = source << bits | source >> (32 - bits)
        words[target] = ((words[target] ^ source) - rotated) & _MAX_U32
    return words[2] * _MAX_U32 >> 32
