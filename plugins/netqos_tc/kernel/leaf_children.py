"""Attach fq_codel below a leaf's tbf.

The kernel chooses the tbf's handle, so this takes a second batch of writes. Until then a new tbf queues in its own
FIFO, and a process that is killed in between leaves a working leaf, which the next plan completes.
"""

from __future__ import annotations

import errno

from netqos.errors import Retryable
from netqos.linux.netlink import NetlinkSocket, Request
from netqos.linux.traffic_control import tc, tc_requests
from netqos_tc.kernel.tc import leaf_qdiscs
from netqos_tc.model import handles
from netqos_tc.model.keys import QueueKey
from netqos_tc.model.specs import TBF, LeafQueueSpec


async def request(route: NetlinkSocket, key: QueueKey, before: object, after: LeafQueueSpec) -> Request:
    """Build the request for the child of a tbf that has just been written. Raises `Retryable` if the tbf is gone."""
    classid = handles.class_id(key.minor, key.ifindex)
    tbf = await qdisc_at(route, key.ifindex, classid)
    if tbf is None or tbf.kind != TBF:
        raise Retryable(f"another process removed the tbf of class {handles.text(classid)}")
    return leaf_qdiscs.make_child(tbf, before, after)


async def qdisc_at(route: NetlinkSocket, ifindex: int, parent: int) -> tc.Qdisc | None:
    """Read the qdisc of a class. The kernel's default is hidden, and reads as None."""
    reply = await route.find(tc_requests.get_qdisc_at(ifindex, parent), errno.ENOENT, errno.ENODEV)
    return None if reply is None else tc.decode_qdisc(reply.body)
