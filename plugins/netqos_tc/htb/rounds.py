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
"""The longest time for which one GSO packet may delay the other leaves. At an MTU of 1500 that is 280 Mbit/s."""


def must_split(shared_bps: int, *, mtu: int) -> bool:
    """Check whether leaves that take turns at this rate have to split their GSO packets."""
    return bytes_per_s(shared_bps) * MAX_TURN_MS // 1000 < gso_bytes(mtu)


def round_bytes(ceiling_bps: int, turn_bytes: int, *, mtu: int) -> int:
    """Return the part of `turn_bytes` that a class with this ceiling can use in one round, and at least a frame.

    A class has to save up between its turns to reach its ceiling, and its queue holds no more than `QUEUE_MS`.
    """
    return max(min(bytes_per_s(ceiling_bps) * QUEUE_MS // 1000, turn_bytes), frame_bytes(mtu))


def shared_quantum(limit_bps: int, level_quantum: int, *, mtu: int) -> int:
    """Return the quantum below a shared limit: the level's, unless that is more than half of a leaf's queue.

    With a whole queue in each turn, a BBR sender got 84 percent of its share of 10 Mbit/s.
    """
    return round_bytes(limit_bps // 2, level_quantum, mtu=mtu)
