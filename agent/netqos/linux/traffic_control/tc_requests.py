"""Build the requests for qdiscs, classes and filters of any kind. No I/O.

They use pyroute2's message classes directly. Its `tc()` computes two rate tables per class, and drops cookies.
"""

from __future__ import annotations

import socket
from functools import lru_cache

from pyroute2.netlink import nlmsg, rtnl
from pyroute2.netlink.rtnl.tcmsg import tcmsg

from netqos.linux import netlink
from netqos.linux.netlink import Request, build
from netqos.linux.traffic_control import tc


class _TcMessage(nlmsg):  # type: ignore[misc]  # pyroute2 has no types
    """`tcmsg` with TCA_CHAIN, and with TCA_OPTIONS as bytes so that a saved qdisc is restored byte for byte.

    It is no subclass: pyroute2 compiles `nla_map` once per class, and a subclass would use its parent's table.
    """

    fields = tcmsg.fields
    nla_map = (
        (tc.TCA_KIND, "TCA_KIND", "asciiz"),
        (tc.TCA_OPTIONS, "TCA_OPTIONS", "cdata"),
        (tc.TCA_CHAIN, "TCA_CHAIN", "uint32"),
    )


@lru_cache(maxsize=256)  # polls repeat the same few requests
def request(  # noqa: PLR0913 - the fields and attributes of struct tcmsg
    message_type: int,
    flags: int,
    ifindex: int,
    *,
    handle: int = 0,
    parent: int = 0,
    info: int = 0,
    kind: str | None = None,
    options: bytes = b"",
    chain: int | None = None,
) -> Request:
    """Build a qdisc, class or filter request."""
    fields = {"index": ifindex, "handle": handle, "parent": parent, "info": info}
    message = build(_TcMessage, fields, TCA_KIND=kind, TCA_OPTIONS=options or None, TCA_CHAIN=chain)
    return Request.of(message_type, flags, message)


def filter_info(preference: int, protocol: int) -> int:
    """Pack a preference and an EtherType into tcmsg's `info`."""
    return preference << 16 | socket.htons(protocol)


def get_qdisc_at(ifindex: int, parent: int) -> Request:
    """Request the qdisc attached to `parent`. The kernel replies only with NLM_F_ECHO."""
    return request(rtnl.RTM_GETQDISC, netlink.ECHO, ifindex, parent=parent)


def dump_classes(ifindex: int, parent: int = 0) -> Request:
    """Request the classes of the qdisc with the handle `parent`, or of all the device's qdiscs."""
    return request(rtnl.RTM_GETTCLASS, netlink.DUMP, ifindex, parent=parent)


def dump_filters(ifindex: int, parent: int) -> Request:
    """Request all filters attached to `parent`, such as one of `tc.HOOKS`."""
    # Every pod's device is polled, which would flush the cache of `request`.
    return Request(rtnl.RTM_GETTFILTER, netlink.DUMP, tc.TCMSG.pack(0, ifindex, 0, parent, 0))


def make_clsact(ifindex: int) -> Request:
    """Create a clsact qdisc. Fails with EEXIST if there is one, or an `ingress` qdisc."""
    flags = netlink.CREATE | netlink.EXCLUSIVE
    handle = tc.CLSACT & 0xFFFF0000
    return request(rtnl.RTM_NEWQDISC, flags, ifindex, handle=handle, parent=tc.CLSACT, kind="clsact")


def delete_clsact(ifindex: int) -> Request:
    """Delete a clsact qdisc and all its filters."""
    return request(rtnl.RTM_DELQDISC, 0, ifindex, parent=tc.CLSACT)
