"""Read the drops of leaf qdiscs and limiters, which their classes do not count in full."""

from __future__ import annotations

import errno
from collections.abc import Collection, Mapping
from typing import Final

from netqos.linux.netlink import Message, NetlinkSocket, text
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.qdiscs import dump_qdiscs
from netqos.model.traffic import counter_increase
from netqos_tc.kernel.tc import htb
from netqos_tc.model.specs import FQ_CODEL, TBF, LeafQueueSpec

DROPPING_KINDS: Final = frozenset({TBF, FQ_CODEL})
"""The leaf qdiscs that also drop what they have accepted."""

_MAX_SINGLE_READS: Final = 32
"""Above this many qdiscs, one dump is cheaper than reading each of them."""

_LIGHT_BYTES: Final = 32 * 1024
"""So few bytes wait for 100 ms only if their leaf gets less than 2.6 Mbit/s."""

Parent = tuple[int, int]
"""A device's index, and the classid that a qdisc is attached to."""


def may_have_dropped(queue: LeafQueueSpec, before: tc.Counters, now: tc.Counters) -> bool:
    """Check whether a leaf qdisc may have dropped packets between two readings of its class.

    A FIFO drops only when it is full, and CoDel only once packets have waited for 100 ms. So the qdisc of a light pod
    is not read. A drop that this misses is counted at the qdisc's next reading.
    """
    accepted_bytes = counter_increase(before.sent_bytes, now.sent_bytes) + now.backlog_bytes
    if queue.fair is None:
        return 2 * accepted_bytes >= queue.limit
    has_waited = bool(before.backlog_bytes or now.backlog_bytes) or now.overlimits != before.overlimits
    return has_waited or accepted_bytes >= _LIGHT_BYTES


async def read_tree(route: NetlinkSocket, ifindex: int) -> int:
    """Return the drops of a device's root qdisc, which include those of every fq_codel below it."""
    root = await route.find(tc_requests.get_qdisc_at(ifindex, tc.ROOT), errno.ENOENT, errno.ENODEV)
    return 0 if root is None else htb.read_counters(root).drops


async def read(route: NetlinkSocket, parents: Collection[Parent]) -> Mapping[Parent, int]:
    """Return the drops of the qdiscs at these parents. One that is missing or of another kind has none."""
    drops = dict.fromkeys(parents, 0)
    for parent, message in (await _read_qdiscs(route, parents)).items():
        if text(tc.attribute_of(message.body, tc.TCA_KIND)) in DROPPING_KINDS:
            drops[parent] = htb.read_counters(message).drops
    return drops


async def read_each(route: NetlinkSocket, parents: Collection[Parent]) -> Mapping[Parent, tc.Counters]:
    """Return all counters of each qdisc that exists at one of these parents."""
    qdiscs = await _read_qdiscs(route, parents)
    return {parent: htb.read_counters(message) for parent, message in qdiscs.items()}


async def _read_qdiscs(route: NetlinkSocket, parents: Collection[Parent]) -> dict[Parent, Message]:
    messages: list[Message | None] = []
    if len(parents) > _MAX_SINGLE_READS:
        messages += await route.dump(dump_qdiscs())
    else:
        for ifindex, parent in parents:
            request = tc_requests.get_qdisc_at(ifindex, parent)
            messages.append(await route.find(request, errno.ENOENT, errno.ENODEV))
    requested = frozenset(parents)
    qdiscs = {}
    for message in filter(None, messages):
        _family, ifindex, _handle, parent, _info = tc.TCMSG.unpack_from(message.body)
        if (ifindex, parent) in requested:
            qdiscs[ifindex, parent] = message
    return qdiscs
