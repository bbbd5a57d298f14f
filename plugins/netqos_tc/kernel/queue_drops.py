"""Read the drops of leaf qdiscs and limiters, which their classes do not count in full."""

from __future__ import annotations

import errno
from collections.abc import Collection, Mapping
from typing import Final

from netqos.linux.netlink import Message, NetlinkSocket, text
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.qdiscs import dump_qdiscs
from netqos_tc.kernel.tc import htb
from netqos_tc.model.specs import FQ_CODEL, TBF, LeafQueueSpec

DROPPING_KINDS: Final = frozenset({TBF, FQ_CODEL})
"""The leaf qdiscs that also drop what they have accepted."""

_MAX_SINGLE_READS: Final = 32
"""Above this many qdiscs, one dump is cheaper than reading each of them."""

Parent = tuple[int, int]
"""A device's index, and the classid that a qdisc is attached to."""


def may_have_dropped(queue: LeafQueueSpec, accepted_bytes: int) -> bool:
    """Check whether a leaf qdisc that has sent or holds this much since its last reading may have dropped packets.

    A tbf drops only when it is full, so a light pod's is never read.
    """
    return 2 * accepted_bytes >= queue.limit if queue.kind == TBF else accepted_bytes > 0


async def read(route: NetlinkSocket, parents: Collection[Parent]) -> Mapping[Parent, int]:
    """Return the drops of the qdiscs at these parents. One that is missing or of another kind has none."""
    messages: list[Message | None] = []
    if len(parents) > _MAX_SINGLE_READS:
        messages += await route.dump(dump_qdiscs())
    else:
        for ifindex, parent in parents:
            request = tc_requests.get_qdisc_at(ifindex, parent)
            messages.append(await route.find(request, errno.ENOENT, errno.ENODEV))
    drops = dict.fromkeys(parents, 0)
    for message in filter(None, messages):
        _family, ifindex, _handle, parent, _info = tc.TCMSG.unpack_from(message.body)
        if (ifindex, parent) in drops and text(tc.attribute_of(message.body, tc.TCA_KIND)) in DROPPING_KINDS:
            drops[ifindex, parent] = htb.read_counters(message).drops
    return drops
