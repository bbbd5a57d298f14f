"""Compute the rates, bursts and quanta of HTB classes.

The values come from measurements with TCP (cubic and BBR) and UDP. The main constraint: a leaf within its own rate
or burst sends without consulting its parents. So leaves get small rates and bursts, and the leaf rates of a level
add up to at most half of its guarantee.

Names ending in `_bps` are bits per second. Other rates are bytes per second, and buffers are scheduler ticks.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from netqos.engine.usage import light
from netqos.model.levels import Level
from netqos.model.quantities import bytes_per_s

TICK_NS: Final = 64
"""One scheduler tick is 2**6 ns on every kernel (PSCHED_SHIFT in include/net/pkt_sched.h)."""

MAX_TICKS: Final = 2**32 - 1
ETHERNET_BYTES: Final = 14
FRAME_HEADER: Final = 18
"""An Ethernet header with one VLAN tag. HTB counts it, but not the preamble, gap or checksum."""

FLOOR_BPS: Final = 8_000
"""The lowest rate of an inner class. tc rejects rate 0."""

UNKNOWN_TOTAL_BPS: Final = 10**12
"""The total used when the link capacity is unknown: above any link, so that only pod limits apply."""

QUANTUM: Final = 15_000
"""The quantum of the leaves outside the levels. `netqos_tc.htb.rounds` explains that of the others."""

HOST_WEIGHT: Final = light.HOST_WEIGHT

_INNER_BURST_MS: Final = 2
_MIN_INNER_BURST: Final = 16 * 1024
_MESSAGE_BURST: Final = 48 * 1024
_L0_LEAF_BURST: Final = 16 * 1024
_MEGA: Final = 1_000_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """The rate, ceiling and buffers of an HTB class, in the units of `ClassSpec`."""

    rate: int
    ceil: int
    buffer: int
    cbuffer: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeafRates:
    """The rate of each pod leaf of a level and, for L0, of the host leaf and the critical leaf."""

    pod_bps: int
    host_bps: int = 0


def burst_ticks(size: int, rate: int) -> int:
    """Convert a burst in bytes to ticks at `rate` bytes per second, rounding up."""
    return min(-(-size * 1_000_000_000 // (rate * TICK_NS)), MAX_TICKS)


def burst_bytes(ticks: int, rate: int) -> int:
    """Convert a burst in ticks to bytes at `rate` bytes per second, rounding down."""
    return ticks * TICK_NS * rate // 1_000_000_000


def frame_bytes(mtu: int) -> int:
    """Return the size of the largest frame that is not a GSO packet."""
    return mtu + FRAME_HEADER


def inner_shape(rate_bps: int, ceil_bps: int, *, mtu: int) -> Shape:
    """Shape the total or a level, with bursts of 2 ms and at least 16 KiB.

    The default burst is under one packet from 1 Gbit/s and 0 from 10 Gbit/s, which delivered only 38 to 54 percent
    of 40 Gbit/s. With 5 ms, the burst after a late timer piles up at a next hop of the same speed.
    """
    rate = bytes_per_s(max(rate_bps, FLOOR_BPS))
    return inner_at(rate, max(bytes_per_s(ceil_bps), rate), mtu=mtu)


def inner_at(rate: int, ceil: int, *, mtu: int) -> Shape:
    """Shape an inner class as `inner_shape` does, from bytes per second.

    A whole GSO packet passes on any tokens, but the frames of a split one would wait for the other levels' packets once
    the burst is spent. So the burst holds a message of 32 kB, if that takes at most 2 ms at the ceiling.
    """
    cburst = inner_burst(ceil, mtu=mtu)
    return Shape(
        rate=rate,
        ceil=ceil,
        buffer=burst_ticks(max(inner_burst(rate, mtu=mtu), min(cburst, _MESSAGE_BURST)), rate),
        cbuffer=burst_ticks(cburst, ceil),
    )


def l0_rate(planned: int, room: int, l1_l2_rate: int) -> int:
    """Return L0's rate under a reduced total: `room` minus L1 and L2, at most `planned`. In bytes per second.

    A class within its rate ignores its parent, so L0's full guarantee would come on top of the host's own traffic.
    """
    return min(planned, max(room - l1_l2_rate, bytes_per_s(FLOOR_BPS)))


def least_rate() -> int:
    """Return `FLOOR_BPS` in bytes per second."""
    return bytes_per_s(FLOOR_BPS)


def inner_burst(rate: int, *, mtu: int) -> int:
    """Return the burst in bytes of an inner class of `rate` bytes per second."""
    return max(rate * _INNER_BURST_MS // 1000, _MIN_INNER_BURST, frame_bytes(mtu))


@lru_cache(maxsize=4096)
def leaf_shape(level: Level, rate_bps: int, ceil_bps: int, *, mtu: int) -> Shape:
    """Shape a leaf, with a burst of 16 KiB in L0 and two frames in L1 and L2.

    With bursts of 64 KiB, 200 L2 leaves that woke together sent 2.3 Gbit/s into a total of 600 Mbit/s.
    """
    ceil = bytes_per_s(ceil_bps)
    rate = min(bytes_per_s(max(rate_bps, smallest_leaf_bps(mtu))), ceil)
    two_frames = 2 * frame_bytes(mtu)
    burst = max(_L0_LEAF_BURST, two_frames) if level is Level.L0 else two_frames
    return Shape(
        rate=rate,
        ceil=ceil,
        buffer=burst_ticks(burst, rate),
        cbuffer=burst_ticks(leaf_cburst(ceil_bps, mtu=mtu), ceil),
    )


def leaf_cburst(ceil_bps: int, *, mtu: int) -> int:
    """Return a leaf's cburst in bytes, at least two frames.

    It is 5 ms of the ceiling up to 100 Mbit/s, and above that 1 ms, between 64 KiB and 8 MiB. A fixed 64 KiB
    delivers 110 percent of a 1 Mbit/s limit over the first 5 s. Under 32 KiB, a 1 Gbit/s limit delivers 97 percent
    with TCP and 85 with UDP.
    """
    ceil = bytes_per_s(ceil_bps)
    if ceil_bps <= 100 * _MEGA:
        size = min(ceil * 5 // 1000, 64 * 1024)
    else:
        size = min(max(ceil // 1000, 64 * 1024), 8 * 1024 * 1024)
    return max(size, 2 * frame_bytes(mtu))


def smallest_leaf_bps(mtu: int) -> int:
    """Return the lowest leaf rate at which two frames fit the kernel's 32-bit buffer field (275 s)."""
    return 8 * max(32, -(-2 * frame_bytes(mtu) * 1_000_000_000 // (MAX_TICKS * TICK_NS)))


def rounded_count(leaves: int) -> int:
    """Round the leaves that share a budget up to a power of two, so that one more pod rarely rewrites them all."""
    return 1 << max(leaves - 1, 0).bit_length()


def leaf_rates(level: Level, guarantee_bps: int, leaves: int) -> LeafRates:
    """Return a level's leaf rates, scaled down to at most half of its guarantee m in sum.

    An L0 pod gets m/1024, between 64k and 5M; an L1 or L2 pod gets m/8192, at least 8k. The host and critical
    leaves each get 2 percent of m, at least 2M but at most m/8. Larger rates break the total: one L2 leaf with a
    rate of 400M turned a total of 600M into 900M.

    `leaves` excludes the host and critical leaves.
    """
    if level is Level.L0:
        host_bps = min(max(guarantee_bps * 2 // 100, 2 * _MEGA), guarantee_bps // 8)
        pod_rate_bps = min(max(guarantee_bps // 1024, 64_000), 5 * _MEGA)
    else:
        host_bps = 0
        pod_rate_bps = max(8_000, guarantee_bps // 8192)
    budget_bps = guarantee_bps // 2 - 2 * host_bps
    if pod_rate_bps * leaves > budget_bps:
        pod_rate_bps = budget_bps // rounded_count(leaves)
    return LeafRates(pod_bps=pod_rate_bps, host_bps=host_bps)


def local_shape(*, mtu: int) -> Shape:
    """Shape the leaf for traffic within the node, which is effectively unlimited."""
    return inner_shape(UNKNOWN_TOTAL_BPS, UNKNOWN_TOTAL_BPS, mtu=mtu)


def control_shape(total_bps: int, *, mtu: int) -> Shape:
    """Shape the leaf for ARP and DHCP: rate 1/256 of the total, between 64k and 1M; ceiling 1/16."""
    rate_bps = min(max(total_bps // 256, 64_000), _MEGA)
    return leaf_shape(Level.L1, rate_bps, max(total_bps // 16, rate_bps), mtu=mtu)


def quantum(mtu: int, *, weight: int = 1) -> int:
    """Return the bytes that a leaf outside the levels may send per round: `QUANTUM`, and at least one frame."""
    return max(QUANTUM, frame_bytes(mtu)) * weight
