"""Clear the token debt of a leaf whose rate has been raised.

HTB records a debt as time, which a higher rate does not shorten. One message of 32 kB at a leaf's planned rate can
take 20 s to pay off. `htb.reset_leaf` clears the debt. That replaces the leaf's qdisc, and is therefore done only while
the leaf is empty.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Mapping
from typing import Final

from netqos.errors import Retryable
from netqos.linux.netlink import Message, NetlinkSocket
from netqos_tc.htb.params import TICK_NS
from netqos_tc.kernel import leaf_children
from netqos_tc.kernel.tc import htb, leaf_qdiscs
from netqos_tc.model.keys import ClassKey, QueueKey
from netqos_tc.model.specs import LeafQueueSpec

_TICKS_PER_S: Final = 10**9 // TICK_NS
_TOLERATED_DEBT: Final = _TICKS_PER_S // 4
_MAX_REFILL: Final = _TICKS_PER_S // 40
"""The ceiling's bucket is refilled too. A pod that has spent its burst must not get it back."""

_ATTEMPTS = 8
_PAUSE_S = 0.004


async def clear(route: NetlinkSocket, leaves: Mapping[ClassKey, LeafQueueSpec]) -> set[ClassKey]:
    """Clear the debts of these leaves, which have these qdiscs, and return the leaves that were never empty.

    Raises `Retryable` if a write failed, which can leave a leaf without its qdisc.
    """
    pending = dict(leaves)
    for _ in range(_ATTEMPTS):
        for key in list(pending):
            class_reply = await route.find(htb.get_class(key.ifindex, key.minor), errno.ENOENT, errno.ENODEV)
            if class_reply is None or htb.read_tokens(class_reply)[0] > -_TOLERATED_DEBT:
                del pending[key]
            elif _can_refill(class_reply):
                await _refill(route, key, pending.pop(key))
        if not pending:
            break
        await asyncio.sleep(_PAUSE_S)
    return set(pending)


def _can_refill(message: Message) -> bool:
    leaf = htb.read_class(message)
    (_tokens, ctokens) = htb.read_tokens(message)
    return not leaf.counters.backlog_bytes and leaf.spec.cbuffer - ctokens <= _MAX_REFILL


async def _refill(route: NetlinkSocket, key: ClassKey, queue: LeafQueueSpec) -> None:
    requests = [*htb.reset_leaf(key.ifindex, key.minor), leaf_qdiscs.make(key.ifindex, key.minor, queue)]
    errors = await route.write(requests)
    if queue.has_child and not any(errors):
        attach = await leaf_children.request(route, QueueKey(key.ifindex, key.minor), None, queue)
        errors = await route.write([attach])
    if error := next(filter(None, errors), None):
        raise Retryable(f"cannot clear the token debt of class {key.minor:x}: {error.message}")
