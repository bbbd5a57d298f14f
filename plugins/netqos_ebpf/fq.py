"""Read, install and remove fq root qdiscs. A multi-queue device gets mq with one fq per queue, so no lock is shared."""

from __future__ import annotations

import errno
import struct
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from netqos.errors import Retryable
from netqos.linux import netlink
from netqos.linux.links import u32
from netqos.linux.netlink import KernelError, NetlinkSocket, attributes
from netqos.linux.qdiscs import delete_root, dump_qdiscs, make_qdisc, read_qdiscs, restore_root, root_of
from netqos.linux.root_qdisc import Child, Root
from netqos.linux.tc import CLSACT, ROOT
from netqos_ebpf.plan.objects import FQ_FLOW_LIMIT, FQ_LIMIT, ROOT_HANDLE, Queues

_LOOPBACK: Final = 1
_LIMIT, _FLOW_LIMIT, _BUCKETS_LOG = 1, 2, 8  # TCA_FQ_* in include/uapi/linux/pkt_sched.h
_U32_ATTRIBUTE: Final = struct.Struct("=HHI")
_OPTIONS: Final = _U32_ATTRIBUTE.pack(8, _LIMIT, FQ_LIMIT) + _U32_ATTRIBUTE.pack(
    8, _FLOW_LIMIT, FQ_FLOW_LIMIT
)


async def is_supported(route: NetlinkSocket) -> bool:
    """Check for fq with a request that cannot succeed: the kernel says EINVAL if it knows the kind, else ENOENT."""
    no_buckets = _U32_ATTRIBUTE.pack(8, _BUCKETS_LOG, 0)
    request = make_qdisc(_LOOPBACK, parent=ROOT, handle=0, kind="fq", options=no_buckets)
    (failure,) = await route.write([replace(request, flags=netlink.CREATE | netlink.EXCLUSIVE)])
    return failure is None or failure.code != errno.ENOENT


async def read(route: NetlinkSocket) -> dict[int, Queues]:
    """Return the root qdisc of every device that has one."""
    listed = read_qdiscs(await route.dump(dump_qdiscs()))
    return {ifindex: queues for ifindex, qdiscs in listed.items() if (queues := queues_of(qdiscs))}


def queues_of(qdiscs: Sequence[Child]) -> Queues | None:
    """Summarize one device's qdiscs. A single queue without fq leaves the whole device without limits."""
    root = root_of(qdiscs)
    if root is None:
        return None
    leaves = _leaves(qdiscs) if root.kind == "mq" else [one for one in qdiscs if one.parent == ROOT]
    if not leaves or any(one.kind != "fq" for one in leaves):
        return Queues(root=root)
    options = [attributes(one.options) for one in leaves]
    return Queues(
        root=root,
        flow_limit=min(u32(one.get(_FLOW_LIMIT)) for one in options),
        limit=min(u32(one.get(_LIMIT)) for one in options),
    )


def is_ready(queues: Queues) -> bool:
    """Check that every queue has fq with limits that are large enough."""
    return (queues.flow_limit or 0) >= FQ_FLOW_LIMIT and (queues.limit or 0) >= FQ_LIMIT


async def install(route: NetlinkSocket, ifindex: int, *, per_queue: bool) -> None:
    """Replace a device's root qdisc, or repair the managed one. Raises `Retryable`."""
    mq = make_qdisc(ifindex, parent=ROOT, handle=ROOT_HANDLE, kind="mq", options=b"")
    if per_queue and await route.write([mq]) == [None]:  # the kernel refuses mq on a device with one queue
        leaves = _leaves(read_qdiscs(await route.dump(dump_qdiscs())).get(ifindex, ()))
        requests = [
            make_qdisc(ifindex, parent=one.parent, handle=0, kind="fq", options=_OPTIONS) for one in leaves
        ]
    else:
        requests = [make_qdisc(ifindex, parent=ROOT, handle=ROOT_HANDLE, kind="fq", options=_OPTIONS)]
    _raise_first(await route.write(requests))


async def restore(route: NetlinkSocket, ifindex: int, original: Root | None) -> None:
    """Restore the original root qdisc or, if the kernel rejects it, the device's default. Raises `Retryable`."""
    requests = restore_root(ifindex, original)
    errors = await route.write(requests, batch=len(requests))  # one batch, so a kill cannot split it
    if errors[0] is not None:
        await route.write([delete_root(ifindex)])
    _raise_first(errors)


def _leaves(qdiscs: Sequence[Child]) -> list[Child]:
    """Return the qdiscs directly below the root."""
    major = next((one.handle >> 16 for one in qdiscs if one.parent == ROOT), None)
    return [one for one in qdiscs if one.parent not in {ROOT, CLSACT} and one.parent >> 16 == major]


def _raise_first(errors: Sequence[KernelError | None]) -> None:
    for failure in errors:
        if failure is not None and failure.code != errno.ENODEV:  # a deleted device needs no qdisc
            raise Retryable(failure.message)
