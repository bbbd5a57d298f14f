"""Size the rounds in which HTB serves the busy leaves of a level, so that each leaf gets an equal share.

In its turn a leaf sends one quantum, but at least one whole packet (htb_dequeue_tree in net/sched/sch_htb.c). Shares
are therefore equal only if no packet exceeds the quantum. So the quantum is one GSO packet, or one frame where the
leaves split GSO packets. Splitting costs CPU time for each frame, and is used only where whole packets take too long.

Rates are bits per second.
"""

from __future__ import annotations

from typing import Final

from netqos.model.quantities import bytes_per_s
from netqos_tc.htb.params import frame_bytes
from netqos_tc.htb.queue_lengths import QUEUE_MS, gso_bytes

MAX_TURN_MS: Final = 2
"""The longest time for which one leaf may delay the others. A GSO packet takes this long at 280 Mbit/s."""


def turn_bytes(shared_bps: int, *, mtu: int) -> int:
    """Return the longest turn at a rate that several leaves share, and at least a frame."""
    return max(bytes_per_s(shared_bps) * MAX_TURN_MS // 1000, frame_bytes(mtu))


def must_split(shared_bps: int, *, mtu: int) -> bool:
    """Check whether leaves that take turns at this rate have to split their GSO packets."""
    return turn_bytes(shared_bps, mtu=mtu) < gso_bytes(mtu)


def saved_bytes(ceiling_bps: int, quantum: int) -> int:
    """Return what a class must be able to save up between its turns to reach its ceiling: two turns, or its queue."""
    return min(bytes_per_s(ceiling_bps) * QUEUE_MS // 1000, 2 * quantum)
