"""Rates, bursts and quanta of the tree: the numbers on which guarantees and latencies depend. Pure.

They were measured on one HTB tree under TCP (cubic and bbr) and UDP; each function says what goes wrong without it.
What decides most: a leaf that is within its own rate or burst sends without asking its parents, so leaves have small
rates and bursts, and all leaves of a level together at most half of the level's guarantee.

Arguments are bits per second and bytes; results are the kernel's units (bytes per second, scheduler ticks).
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from netqos.model.levels import Level
from netqos.model.quantities import bytes_per_s

TICK_NS: Final = 64
"""PSCHED_SHIFT in include/net/pkt_sched.h: one tick is 2**6 ns, whatever HZ and the clock are."""

MOST_TICKS: Final = 2**32 - 1
FRAME_HEADER: Final = 18
"""Ethernet header with one VLAN tag; HTB counts it, but not preamble, gap and checksum."""

FLOOR_BPS: Final = 8_000
"""No class has less: rate 0 is refused by tc and divides by zero elsewhere."""

UNKNOWN_TOTAL_BPS: Final = 10**12
"""The total where none is known and only limits are to bite: above any link, so that it never holds anybody."""

QUANTUM: Final = 15_000
HOST_WEIGHT: Final = 4

_INNER_BURST_MS: Final = 2
_LEAST_INNER_BURST: Final = 16 * 1024
_L0_LEAF_BURST: Final = 16 * 1024
_MEGA: Final = 1_000_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """The four numbers that HTB shapes by; see `spec.ClassSpec`."""

    rate: int
    ceil: int
    buffer: int
    cbuffer: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeafRates:
    """The rates of one level's leaves: each pod's, and that of the host leaf and the critical leaf (L0 only)."""

    pod_bps: int
    host_bps: int = 0


def burst_ticks(size: int, rate: int) -> int:
    """`size` bytes at `rate` bytes per second as ticks, rounded up, so that a burst is never under its size."""
    return min(-(-size * 1_000_000_000 // (rate * TICK_NS)), MOST_TICKS)


def burst_bytes(ticks: int, rate: int) -> int:
    """The bytes of a burst of `ticks` at `rate` bytes per second, rounded down."""
    return ticks * TICK_NS * rate // 1_000_000_000


def frame_bytes(mtu: int) -> int:
    """The largest frame on the wire that is no GSO packet."""
    return mtu + FRAME_HEADER


def inner_shape(rate_bps: int, ceil_bps: int, *, mtu: int) -> Shape:
    """The total and the levels: bursts of 2 ms, at least 16 KiB.

    The kernel's own default is under one packet from 1 Gbit/s on and 0 from 10 Gbit/s on, which costs up to half of
    the throughput (0.38 to 0.54 of 40 Gbit/s). With 5 ms, what is made up for after a late timer piles up at a next hop
    that is no faster (decision 0024).
    """
    rate = bytes_per_s(max(rate_bps, FLOOR_BPS))
    return inner_at(rate, max(bytes_per_s(ceil_bps), rate), mtu=mtu)


def inner_at(rate: int, ceil: int, *, mtu: int) -> Shape:
    """As `inner_shape`, by bytes per second: an inner class that the fast loop moves."""
    return Shape(
        rate=rate,
        ceil=ceil,
        buffer=burst_ticks(inner_burst(rate, mtu=mtu), rate),
        cbuffer=burst_ticks(inner_burst(ceil, mtu=mtu), ceil),
    )


def l0_rate(own: int, room: int, others: int) -> int:
    """L0's rate in a room that is less than the total, all in bytes per second: what L1 and L2 leave, at most its own.

    A class within its rate asks no parent, so L0's whole guarantee would come on top of what the node itself receives.
    """
    return min(own, max(room - others, bytes_per_s(FLOOR_BPS)))


def least_rate() -> int:
    """The lowest rate of a class in bytes per second."""
    return bytes_per_s(FLOOR_BPS)


def inner_burst(rate: int, *, mtu: int) -> int:
    """The burst in bytes of an inner class of `rate` bytes per second."""
    return max(rate * _INNER_BURST_MS // 1000, _LEAST_INNER_BURST, frame_bytes(mtu))


@lru_cache(maxsize=4096)
def leaf_shape(level: Level, rate_bps: int, ceil_bps: int, *, mtu: int) -> Shape:
    """A leaf: burst 16 KiB in L0, two frames in L1 and L2; cburst by its ceiling.

    With bursts of 64 KiB, 200 leaves of L2 that woke together sent 2.3 Gbit/s into a total of 600 Mbit/s.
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
    """5 ms of the ceiling up to 100 Mbit/s, 1 ms above, within two frames, 64 KiB and 8 MiB.

    A fixed 64 KiB gives 110 percent of a limit of 1 Mbit/s in its first 5 s; under 32 KiB a limit of 1 Gbit/s falls to
    97 percent (TCP) and 85 (UDP). Two frames stay the least at any rate.
    """
    ceil = bytes_per_s(ceil_bps)
    if ceil_bps <= 100 * _MEGA:
        size = min(ceil * 5 // 1000, 64 * 1024)
    else:
        size = min(max(ceil // 1000, 64 * 1024), 8 * 1024 * 1024)
    return max(size, 2 * frame_bytes(mtu))


def smallest_leaf_bps(mtu: int) -> int:
    """The lowest leaf rate at which two frames still fit into the kernel's 32 bits of ticks (275 s)."""
    return 8 * max(32, -(-2 * frame_bytes(mtu) * 1_000_000_000 // (MOST_TICKS * TICK_NS)))


def leaf_rates(level: Level, guarantee_bps: int, leaves: int) -> LeafRates:
    """The rates of a level's leaves: L0 clamp(m0/1024, 64k, 5M), L1 and L2 max(8k, m/8192), scaled to half of m.

    The host leaf and the critical leaf get max(2 percent of m0, 2M) each, on a small total an eighth of m0. One L2
    leaf with a rate of 400M made 900 out of a total of 600. `leaves` counts all but those two; when they have to be
    scaled it is rounded up to a power of two, so that one more pod does not rewrite every class.
    """
    if level is Level.L0:
        host_bps = min(max(guarantee_bps * 2 // 100, 2 * _MEGA), guarantee_bps // 8)
        wanted_bps = min(max(guarantee_bps // 1024, 64_000), 5 * _MEGA)
    else:
        host_bps, wanted_bps = 0, max(8_000, guarantee_bps // 8192)
    budget_bps = guarantee_bps // 2 - 2 * host_bps
    if wanted_bps * leaves > budget_bps:
        wanted_bps = budget_bps // (1 << max(leaves - 1, 0).bit_length())
    return LeafRates(pod_bps=wanted_bps, host_bps=host_bps)


def local_shape(*, mtu: int) -> Shape:
    """The leaf of what never left the node: a rate above any machine, so that it is held by nothing."""
    return inner_shape(UNKNOWN_TOTAL_BPS, UNKNOWN_TOTAL_BPS, mtu=mtu)


def control_shape(total_bps: int, *, mtu: int) -> Shape:
    """The control leaf: a 256th of the total within 64k and 1M, at most a 16th; no honest ARP or DHCP needs more."""
    rate_bps = min(max(total_bps // 256, 64_000), _MEGA)
    return leaf_shape(Level.L1, rate_bps, max(total_bps // 16, rate_bps), mtu=mtu)


def quantum(mtu: int, *, weight: int = 1) -> int:
    """Bytes that a leaf may send in its turn: 15000, and at least a frame (the kernel warns under 1000).

    Pods of a level share it equally. With 3000 a thin pod's p99 was 0.36 ms (cubic), with 60000 0.36 ms (bbr).
    """
    return max(QUANTUM, frame_bytes(mtu)) * weight
