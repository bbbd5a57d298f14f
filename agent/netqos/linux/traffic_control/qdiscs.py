"""Build the requests that replace a root qdisc and restore it, and decode the root qdiscs of a dump. No I/O."""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterable
from typing import Final

from pyroute2.netlink import rtnl

from netqos.linux import netlink
from netqos.linux.netlink import Message, Request, each_attribute
from netqos.linux.traffic_control.root_qdisc import Child, Root
from netqos.linux.traffic_control.tc import CLSACT, ROOT, Qdisc, decode_qdisc
from netqos.linux.traffic_control.tc_requests import request

_FQ_CODEL_TIMES: Final = frozenset({1, 3, 7})  # TCA_FQ_CODEL_TARGET, _INTERVAL and _CE_THRESHOLD


def make_qdisc(ifindex: int, *, parent: int, handle: int, kind: str, options: bytes) -> Request:
    """Create or replace a qdisc, given its encoded options."""
    flags = netlink.CREATE | netlink.REPLACE
    return request(
        rtnl.RTM_NEWQDISC, flags, ifindex, handle=handle, parent=parent, kind=kind, options=options
    )


def delete_root(ifindex: int) -> Request:
    """Delete the root qdisc, which the kernel replaces with its default."""
    return request(rtnl.RTM_DELQDISC, 0, ifindex, parent=ROOT)


def dump_qdiscs() -> Request:
    """Request all qdiscs of the namespace."""
    return request(rtnl.RTM_GETQDISC, netlink.DUMP, 0)


def restore_root(ifindex: int, saved: Root | None) -> list[Request]:
    """Build the requests that restore a root qdisc. A default one comes back when the managed root is deleted."""
    if saved is None or saved.is_default:
        return [delete_root(ifindex)]
    top = Child(parent=ROOT, kind=saved.kind, handle=saved.handle, options=saved.options)
    return [
        make_qdisc(
            ifindex, parent=qdisc.parent, handle=qdisc.handle, kind=qdisc.kind, options=_restorable(qdisc)
        )
        for qdisc in (top, *saved.children)
    ]


def read_qdiscs(messages: Iterable[Message]) -> dict[int, list[Qdisc]]:
    """Group the qdiscs of a dump by ifindex."""
    return by_device(decode_qdisc(message.body) for message in messages)


def by_device(qdiscs: Iterable[Qdisc]) -> dict[int, list[Qdisc]]:
    """Group qdiscs by ifindex."""
    device_qdiscs: dict[int, list[Qdisc]] = {}
    for qdisc in qdiscs:
        device_qdiscs.setdefault(qdisc.device, []).append(qdisc)
    return device_qdiscs


def root_of(qdiscs: Iterable[Qdisc]) -> Root | None:
    """Combine one device's qdiscs into its root; return None if the kernel lists no root."""
    listed = list(qdiscs)
    top = next((qdisc for qdisc in listed if qdisc.parent == ROOT), None)
    if top is None:
        return None
    below = [qdisc for qdisc in listed if qdisc.parent not in {ROOT, CLSACT}]
    return Root(
        kind=top.kind,
        handle=top.handle,
        options=top.options,
        children=tuple(
            Child(parent=qdisc.parent, kind=qdisc.kind, handle=qdisc.handle, options=qdisc.options)
            for qdisc in below
            if qdisc.handle
        ),
        default_kinds=frozenset(qdisc.kind for qdisc in below if not qdisc.handle),
    )


def codel_ticks(microseconds: int) -> int:
    """Recover fq_codel's internal time, in units of 1.024 us, from the rounded value that it reports."""
    return -(-microseconds * 1000 // 1024)


def _restorable(qdisc: Child) -> bytes:
    """Adjust dumped options so that they recreate the same qdisc: fq_codel would round its times down again."""
    if qdisc.kind != "fq_codel":
        return qdisc.options
    restorable = bytearray(qdisc.options)
    offset = 0
    for option, value in each_attribute(qdisc.options):
        if option in _FQ_CODEL_TIMES:
            ticks = codel_ticks(int.from_bytes(value, sys.byteorder))
            struct.pack_into("=I", restorable, offset + 4, -(-ticks * 1024 // 1000))
        offset += 4 + ((len(value) + 3) & ~3)
    return bytes(restorable)
