"""Build the requests that replace a root qdisc and restore it, and decode the root qdiscs of a dump. No I/O."""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterable
from typing import Final

from pyroute2.netlink import nlmsg, rtnl
from pyroute2.netlink.rtnl.tcmsg import tcmsg

from netqos.linux import netlink
from netqos.linux.netlink import Message, Request, attributes, each_attribute, text
from netqos.linux.root_qdisc import Child, Root
from netqos.linux.tc import CLSACT, ROOT

_TCMSG: Final = struct.Struct("=B3xiIII")
_TCA_KIND, _TCA_OPTIONS = 1, 2
_FQ_CODEL_TIMES: Final = frozenset({1, 3, 7})  # TCA_FQ_CODEL_TARGET, _INTERVAL and _CE_THRESHOLD


class _QdiscMessage(nlmsg):  # type: ignore[misc]  # pyroute2 has no types
    """`tcmsg` with TCA_OPTIONS as bytes, so that a saved qdisc is restored byte for byte."""

    fields = tcmsg.fields
    nla_map = ((_TCA_KIND, "TCA_KIND", "asciiz"), (_TCA_OPTIONS, "TCA_OPTIONS", "cdata"))


def make_qdisc(ifindex: int, *, parent: int, handle: int, kind: str, options: bytes) -> Request:
    """Create or replace a qdisc, given its encoded options."""
    attrs = [["TCA_KIND", kind], *([["TCA_OPTIONS", options]] if options else [])]
    flags = netlink.CREATE | netlink.REPLACE
    return _request(rtnl.RTM_NEWQDISC, flags, index=ifindex, handle=handle, parent=parent, attrs=attrs)


def delete_root(ifindex: int) -> Request:
    """Delete the root qdisc, which the kernel replaces with its default."""
    return _request(rtnl.RTM_DELQDISC, 0, index=ifindex, parent=ROOT)


def dump_qdiscs() -> Request:
    """Request all qdiscs of the namespace."""
    return _request(rtnl.RTM_GETQDISC, netlink.DUMP)


def restore_root(ifindex: int, saved: Root | None) -> list[Request]:
    """Build the requests that restore a root qdisc. A default one comes back when the managed root is deleted."""
    if saved is None or saved.is_default:
        return [delete_root(ifindex)]
    top = Child(parent=ROOT, kind=saved.kind, handle=saved.handle, options=saved.options)
    return [
        make_qdisc(ifindex, parent=one.parent, handle=one.handle, kind=one.kind, options=_restorable(one))
        for one in (top, *saved.children)
    ]


def read_qdiscs(messages: Iterable[Message]) -> dict[int, list[Child]]:
    """Group the qdiscs of a dump by ifindex."""
    found: dict[int, list[Child]] = {}
    for message in messages:
        _family, ifindex, handle, parent, _info = _TCMSG.unpack_from(message.body)
        attrs = attributes(message.body, _TCMSG.size)
        kind, options = text(attrs.get(_TCA_KIND, b"")), attrs.get(_TCA_OPTIONS, b"")
        found.setdefault(ifindex, []).append(Child(parent=parent, kind=kind, handle=handle, options=options))
    return found


def root_of(qdiscs: Iterable[Child]) -> Root | None:
    """Combine one device's qdiscs into its root; return None if the kernel lists no root."""
    listed = list(qdiscs)
    top = next((one for one in listed if one.parent == ROOT), None)
    if top is None:
        return None
    below = [one for one in listed if one.parent not in {ROOT, CLSACT}]
    return Root(
        kind=top.kind,
        handle=top.handle,
        options=top.options,
        children=tuple(one for one in below if one.handle),
        default_kinds=frozenset(one.kind for one in below if not one.handle),
    )


def codel_ticks(microseconds: int) -> int:
    """Recover fq_codel's internal time, in units of 1.024 us, from the rounded value that it reports."""
    return -(-microseconds * 1000 // 1024)


def _restorable(qdisc: Child) -> bytes:
    """Adjust dumped options so that they recreate the same qdisc: fq_codel would round its times down again."""
    if qdisc.kind != "fq_codel":
        return qdisc.options
    restorable, offset = bytearray(qdisc.options), 0
    for option, value in each_attribute(qdisc.options):
        if option in _FQ_CODEL_TIMES:
            ticks = codel_ticks(int.from_bytes(value, sys.byteorder))
            struct.pack_into("=I", restorable, offset + 4, -(-ticks * 1024 // 1000))
        offset += 4 + ((len(value) + 3) & ~3)
    return bytes(restorable)


def _request(kind: int, flags: int, **fields: object) -> Request:
    message = _QdiscMessage()
    message.update(fields)
    return Request.of(kind, flags, message)
