"""Read and install fq root qdiscs. A multi-queue device gets mq with one fq per queue, so no lock is shared."""

from __future__ import annotations

import errno
import struct
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from pyroute2.netlink import rtnl

from netqos.errors import Retryable
from netqos.linux import netlink
from netqos.linux.netlink import KernelError, NetlinkSocket, Request, attributes
from netqos.linux.network.links import u32
from netqos.linux.traffic_control.qdiscs import dump_qdiscs, make_qdisc, read_qdiscs, root_of
from netqos.linux.traffic_control.tc import CLSACT, ROOT, Qdisc
from netqos.linux.traffic_control.tc_requests import request
from netqos_ebpf.plan.objects import FQ_FLOW_LIMIT, FQ_LIMIT, FQ_ORPHAN_MASK, ROOT_HANDLE, Queues

_LOOPBACK: Final = 1
_LIMIT, _FLOW_LIMIT, _BUCKETS_LOG, _ORPHAN_MASK = 1, 2, 8, 10  # TCA_FQ_* in include/uapi/linux/pkt_sched.h
_U32_ATTRIBUTE: Final = struct.Struct("=HHI")


class Limits(NamedTuple):
    """The parameters of fq that netqos sets."""

    limit: int = FQ_LIMIT
    flow_limit: int = FQ_FLOW_LIMIT
    orphan_mask: int = FQ_ORPHAN_MASK


async def is_supported(route: NetlinkSocket) -> bool:
    """Check for fq with a request that cannot succeed: the kernel says EINVAL if it knows the kind, else ENOENT."""
    no_buckets = _U32_ATTRIBUTE.pack(8, _BUCKETS_LOG, 0)
    invalid = make_qdisc(_LOOPBACK, parent=ROOT, handle=0, kind="fq", options=no_buckets)
    (failure,) = await route.write([_only_if_absent(invalid)])
    return failure is None or failure.code != errno.ENOENT


async def read(route: NetlinkSocket) -> dict[int, Queues]:
    """Return the root qdisc of every device that has one."""
    return summarize(read_qdiscs(await route.dump(dump_qdiscs())))


def summarize(listed: Mapping[int, Sequence[Qdisc]]) -> dict[int, Queues]:
    """Summarize the qdiscs of each device that has a root qdisc."""
    return {ifindex: queues for ifindex, qdiscs in listed.items() if (queues := queues_of(qdiscs))}


def queues_of(qdiscs: Sequence[Qdisc]) -> Queues | None:
    """Summarize one device's qdiscs. A single queue without fq leaves the whole device without limits."""
    root = root_of(qdiscs)
    if root is None:
        return None
    leaves = _queue_qdiscs(qdiscs)
    if not leaves or any(leaf.kind != "fq" for leaf in leaves):
        return Queues(root=root)
    options = [attributes(leaf.options) for leaf in leaves]
    return Queues(
        root=root,
        flow_limit=min(u32(values.get(_FLOW_LIMIT)) for values in options),
        limit=min(u32(values.get(_LIMIT)) for values in options),
        orphan_mask=min(u32(values.get(_ORPHAN_MASK)) for values in options),
    )


def count_drops(qdiscs: Iterable[Qdisc]) -> Counter[int]:
    """Add up the drops of each device's fq qdiscs."""
    drops = Counter[int]()
    for qdisc in qdiscs:
        if qdisc.kind == "fq":
            drops[qdisc.device] += qdisc.counters.drops
    return drops


async def install(route: NetlinkSocket, ifindex: int, *, per_queue: bool) -> None:
    """Replace a device's root qdisc, or repair the managed one. Raises `Retryable`."""
    mq = make_qdisc(ifindex, parent=ROOT, handle=ROOT_HANDLE, kind="mq", options=b"")
    if per_queue and await route.write([mq]) == [None]:  # the kernel refuses mq on a device with one queue
        leaves = _leaves(read_qdiscs(await route.dump(dump_qdiscs())).get(ifindex, ()))
        requests = [_make_fq(ifindex, Limits(), parent=leaf.parent, handle=0) for leaf in leaves]
    else:
        requests = [_make_fq(ifindex, Limits(), parent=ROOT, handle=ROOT_HANDLE)]
    raise_first(await route.write(requests))


async def add_root(route: NetlinkSocket, ifindex: int) -> None:
    """Add fq to a device that has only its default qdisc. Raises `Retryable` if another program was faster."""
    root = _make_fq(ifindex, Limits(), parent=ROOT, handle=ROOT_HANDLE)
    raise_first(await route.write([_only_if_absent(root)]))


async def delete_root(route: NetlinkSocket, ifindex: int) -> None:
    """Delete the managed root qdisc. Raises `Retryable` if another has taken its place, which then stays."""
    raise_first(await route.write([request(rtnl.RTM_DELQDISC, 0, ifindex, handle=ROOT_HANDLE, parent=ROOT)]))


async def set_limits(route: NetlinkSocket, ifindex: int, limits: Limits) -> None:
    """Change the limits of each queue's fq in place, which keeps its other parameters. Raises `Retryable`."""
    queues = _queue_qdiscs(read_qdiscs(await route.dump(dump_qdiscs())).get(ifindex, ()))
    requests = [
        _make_fq(ifindex, limits, parent=qdisc.parent, handle=qdisc.handle)
        for qdisc in queues
        if qdisc.kind == "fq"
    ]
    raise_first(await route.write(requests))


def _make_fq(ifindex: int, limits: Limits, *, parent: int, handle: int) -> Request:
    values = {_LIMIT: limits.limit, _FLOW_LIMIT: limits.flow_limit, _ORPHAN_MASK: limits.orphan_mask}
    options = b"".join(_U32_ATTRIBUTE.pack(8, attribute, value) for attribute, value in values.items())
    return make_qdisc(ifindex, parent=parent, handle=handle, kind="fq", options=options)


def _only_if_absent(creation: Request) -> Request:
    return replace(creation, flags=netlink.CREATE | netlink.EXCLUSIVE)


def _queue_qdiscs(qdiscs: Sequence[Qdisc]) -> list[Qdisc]:
    """Return the qdisc of each of a device's queues."""
    roots = [qdisc for qdisc in qdiscs if qdisc.parent == ROOT]
    return _leaves(qdiscs) if roots and roots[0].kind == "mq" else roots


def _leaves(qdiscs: Sequence[Qdisc]) -> list[Qdisc]:
    """Return the qdiscs directly below the root."""
    major = next((qdisc.handle >> 16 for qdisc in qdiscs if qdisc.parent == ROOT), None)
    return [qdisc for qdisc in qdiscs if qdisc.parent not in {ROOT, CLSACT} and qdisc.parent >> 16 == major]


def raise_first(errors: Sequence[KernelError | None]) -> None:
    """Raise `Retryable` for the first error of a write."""
    for failure in errors:
        if failure is not None and failure.code != errno.ENODEV:  # a deleted device needs no qdisc
            raise Retryable(failure.message)
