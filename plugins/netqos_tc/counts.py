"""The few counters that are read often, and where they are in the kernel's answers. Pure."""

from __future__ import annotations

from typing import Final

from netqos_tc import netmsg, uapi
from netqos_tc.stencil import Place

_IF_STATS_MSG: Final = 12

SENT: Final = Place(uapi.TCMSG.size, (uapi.STATS2, uapi.STATS_BASIC), "Q")
"""The bytes that a class or qdisc has sent."""

WAITING: Final = Place(uapi.TCMSG.size, (uapi.STATS2, uapi.STATS_QUEUE), "III")
"""Of a class or qdisc: packets and bytes that wait, packets dropped."""

RECEIVED: Final = Place(_IF_STATS_MSG, (uapi.LINK64,), "16xQ")
"""The bytes that a device has received."""

LED: Final = Place(uapi.TCAMSG, (uapi.ACT_TAB, 1, uapi.ACT_STATS, uapi.STATS_BASIC), "Q")
"""The bytes that an action has met."""


def leaf(body: bytes) -> tuple[int, int, int, int]:
    """Of a class, from a message without its header: bytes and packets sent, packets dropped, bytes that wait."""
    stats = netmsg.find(body, (uapi.TCMSG.size, len(body)), uapi.STATS2) or (0, 0)
    basic, queue = netmsg.find(body, stats, uapi.STATS_BASIC), netmsg.find(body, stats, uapi.STATS_QUEUE)
    sent_bytes, sent_packets = uapi.BASIC.unpack_from(body, basic[0]) if basic else (0, 0)
    _packets, backlog, drops, _requeues, _over = uapi.QUEUE.unpack_from(body, queue[0]) if queue else (0,) * 5
    return sent_bytes, sent_packets, drops, backlog
