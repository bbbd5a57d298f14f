"""How long the queues of leaves are, in bytes. Pure.

The queue decides how fast TCP converges and how long what is behind it waits; each function says what goes wrong
without it. Arguments are bits per second, milliseconds and bytes.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from netqos.model.quantities import bytes_per_s
from netqos_tc.htb.params import FLOOR_BPS, FRAME_HEADER, frame_bytes

UNKNOWN_QUEUE_BPS: Final = 10**9
"""The rate for which queues are sized under an unknown total."""

QUEUE_MS: Final = 20
"""Of the rate that a leaf can count on, unless another time is asked for."""

MOST_QUEUE: Final = 32 * 1024 * 1024
CONTROL_QUEUE: Final = 16 * 1024
"""Control frames are small and few; 16 KiB are 100 ms at 1 Mbit/s."""

LOCAL_QUEUE: Final = 4 * 1024 * 1024
"""It fills only while the CPU that empties the IFB is behind: 3 ms at 10 Gbit/s."""

FAIR_FLOWS: Final = 64
"""Flows that fq_codel tells apart in one leaf: 4.4 KiB; the kernel's 1024 are 70, for each of 500 workloads."""

_MEGA: Final = 1_000_000
_GSO_PAYLOAD: Final = 64 * 1024
_SEGMENT_HEADERS: Final = 72
"""IPv6 and TCP with time stamps; IPv4 and UDP have less."""

PATIENCE_MS: Final = 40
_MOST_PATIENCE_MS: Final = 400
_MOST_PATIENT_QUEUE: Final = 8 * 1024 * 1024
_CODEL_INTERVAL_MS: Final = 100


def gso_bytes(mtu: int) -> int:
    """The largest GSO packet as HTB counts it: 64 KiB of payload, and headers for each segment.

    A `bfifo` that cannot hold it drops every such packet, for ever: over a round trip of 0.1 ms TCP with BBR sends and
    repeats nothing smaller. 400 KB at 20 Mbit/s then took 6 to 15 s, with a queue of 16 KiB or of 64 KiB alike;
    with this one 0.17 s. Under a low ceiling the leaf splits such packets instead (`split_queue_bytes`).
    """
    segments = -(-_GSO_PAYLOAD // max(mtu - _SEGMENT_HEADERS, 1))
    return _GSO_PAYLOAD + segments * (_SEGMENT_HEADERS + FRAME_HEADER)


def split_queue_bytes(ceiling_bps: int, *, target_ms: int, mtu: int) -> int | None:
    """Return the length of a queue that splits GSO packets; None where `target_ms` of the ceiling hold a whole one.

    A whole GSO packet takes 0.6 s at 1 Mbit/s, and the ACKs of the opposite direction wait behind it. With fewer
    than three frames TCP cannot recover from a loss by duplicate ACKs.
    """
    target_bytes = bytes_per_s(ceiling_bps) * target_ms // 1000
    return max(target_bytes, 3 * frame_bytes(mtu)) if target_bytes < gso_bytes(mtu) else None


def split_bytes(mtu: int) -> int:
    """Return the size above which a GSO packet is split: less than two frames.

    tbf drops a larger packet that it cannot split, so half a frame is left for NICs that receive more than their MTU.
    """
    return frame_bytes(mtu) * 3 // 2


def fair_bytes(rate_bps: int, *, mtu: int) -> int:
    """The memory that fq_codel may hold: 100 ms of the rate (CoDel's interval, in which it finds its way), twice.

    The kernel counts the memory of packets (`truesize`), up to twice their bytes. At least four GSO packets.
    """
    wanted = 2 * bytes_per_s(rate_bps) * _CODEL_INTERVAL_MS // 1000
    return min(max(wanted, 4 * gso_bytes(mtu)), MOST_QUEUE)


def fair_target_us(rate_bps: int, *, target_ms: int, mtu: int) -> int:
    """The delay that CoDel allows: as asked for, and at least two frames at the rate (RFC 8289, 4.4)."""
    two_frames_us = 2 * frame_bytes(mtu) * 8 * 1_000_000 // max(rate_bps, FLOOR_BPS)
    return max(target_ms * 1000, two_frames_us)


@lru_cache(maxsize=8192)
def queue_bytes(rate_bps: int, *, target_ms: int, mtu: int) -> int:
    """The length of a leaf's queue: `target_ms` of the rate that it can count on (min(limit, guarantee of its level)).

    20 ms of the own guarantee let all levels settle within 50 ms and keep 98.3 percent in the worst second; 100 ms of
    the total kept 67. The default pfifo counts packets of 64 KB: 971 ms of delay at 10 Mbit/s. Never under one GSO
    packet, and two from 50 Mbit/s on.
    """
    packets = 2 if rate_bps >= 50 * _MEGA else 1
    wanted = bytes_per_s(rate_bps) * target_ms // 1000
    return min(max(wanted, packets * gso_bytes(mtu)), MOST_QUEUE)


@lru_cache(maxsize=8192)
def patient_bytes(rate_bps: int, most_bps: int, *, mtu: int) -> int:
    """The queue of an L1 or L2 leaf behind a line that overflows: 40 ms of the most that it may have, or its usual one.

    BBR v1 slows down for no loss, but has no more under way than twice its rate times the shortest round trip, of which
    the queue before the node is a part. What fits in here keeps to the leaf's rate; what is dropped here is sent again
    through the queue before the node, and keeps that full. Sixteen flows of L2 behind a line of the total: L0 has 2
    percent of its guarantee with 20 ms of it, with this all of it (docs/decisions/0028). 400 ms of the rate that the
    leaf can count on and 8 MiB are enough. Nowhere else: acknowledgements of what the workload sends wait in it too.
    """
    wanted = bytes_per_s(most_bps) * PATIENCE_MS // 1000
    most = min(bytes_per_s(rate_bps) * _MOST_PATIENCE_MS // 1000, _MOST_PATIENT_QUEUE)
    return max(min(wanted, most), queue_bytes(rate_bps, target_ms=QUEUE_MS, mtu=mtu))


def codel_ticks(microseconds: int) -> int:
    """A time in units of 1024 ns, as the kernel rounds it (codel_time_t in include/net/codel.h)."""
    return microseconds * 1000 >> 10


def codel_us(ticks: int) -> int:
    """The fewest microseconds that the kernel takes for so many units."""
    return -(-ticks * 1024 // 1000)
