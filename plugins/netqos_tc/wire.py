"""Requests to the kernel's traffic control as bytes, from specs. Pure.

Why no library encodes them: a class is written in 11 us instead of 670, a tree of 500 leaves is rebuilt in one batch,
an earlier root is put back with exactly the option bytes that the kernel gave, and the traps of a general encoder
(rate 0, rate strings, 32-bit rates) do not exist. The tests read everything through pyroute2, as a second opinion.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final

from netqos_tc import netmsg, uapi
from netqos_tc.keys import FilterKey
from netqos_tc.netmsg import Request, attribute, string
from netqos_tc.numbers import PARENT_ROOT, class_id, kind_on
from netqos_tc.spec import ClassSpec, FilterSpec, RootSpec, U32Match

_R2Q: Final = 10  # only for classes without a quantum, which we never make
_MOST_32: Final = 2**32 - 1
_INNER_QUANTUM: Final = 15_000
"""It means nothing for an inner class, but without one the kernel warns of its own choice."""


def tcmsg(ifindex: int, *, handle: int = 0, parent: int = 0, info: int = 0) -> bytes:
    """The fixed part of every message here."""
    return uapi.TCMSG.pack(0, ifindex, handle, parent, info)


def make_root(ifindex: int, spec: RootSpec) -> Request:
    """Put our HTB in the place of whatever the root is; one step, without a moment with no root."""
    options = attribute(uapi.HTB_INIT, uapi.HTB_GLOB.pack(uapi.HTB_VERSION, _R2Q, spec.default_minor, 0, 0))
    body = (
        tcmsg(ifindex, handle=kind_on(ifindex).root, parent=PARENT_ROOT)
        + string(uapi.KIND, "htb")
        + attribute(uapi.OPTIONS, options)
    )
    return Request(uapi.NEWQDISC, netmsg.CREATE | netmsg.REPLACE, body)


def make_qdisc(ifindex: int, *, parent: int, handle: int, kind: str, options: bytes) -> Request:
    """Create a qdisc with options as a dump gave them."""
    body = tcmsg(ifindex, handle=handle, parent=parent) + string(uapi.KIND, kind)
    if options:
        body += attribute(uapi.OPTIONS, options)
    return Request(uapi.NEWQDISC, netmsg.CREATE | netmsg.REPLACE, body)


def delete_root(ifindex: int) -> Request:
    """Remove the root; the kernel puts its default there."""
    return Request(uapi.DELQDISC, 0, tcmsg(ifindex, parent=PARENT_ROOT))


def make_class(ifindex: int, minor: int, spec: ClassSpec, *, create: bool = True) -> Request:
    """Create or change a class, always with every parameter: what is left out falls back to a default."""
    body = tcmsg(ifindex, handle=class_id(minor, ifindex), parent=spec.parent) + string(uapi.KIND, "htb")
    return Request(
        uapi.NEWTCLASS,
        netmsg.CREATE | netmsg.REPLACE if create else 0,
        body + attribute(uapi.OPTIONS, htb_options(spec)),
    )


def htb_options(spec: ClassSpec) -> bytes:
    """The parameters of a class. Rates over 32 bits are saturated in the old field and whole in a second one."""
    if spec.rate < 1 or spec.ceil < 1:
        raise ValueError(f"an HTB class with rate {spec.rate} and ceil {spec.ceil} bytes per second")
    quantum = _INNER_QUANTUM if spec.quantum is None else spec.quantum
    packed = uapi.HTB_OPT.pack(
        *(0, uapi.LINKLAYER_ETHERNET, 0, 0, 0, min(spec.rate, _MOST_32)),
        *(0, uapi.LINKLAYER_ETHERNET, 0, 0, 0, min(spec.ceil, _MOST_32)),
        *(spec.buffer, spec.cbuffer, quantum, 0, spec.prio or 0),
    )
    return (
        attribute(uapi.HTB_PARMS, packed)
        + attribute(uapi.HTB_RATE64, struct.pack("=Q", spec.rate))
        + attribute(uapi.HTB_CEIL64, struct.pack("=Q", spec.ceil))
    )


def delete_class(ifindex: int, minor: int) -> Request:
    """Delete a class and its queue."""
    return Request(uapi.DELTCLASS, 0, tcmsg(ifindex, handle=class_id(minor, ifindex)))


def make_filter(ifindex: int, preference: int, spec: FilterSpec) -> Request:
    """Create a u32 filter on our root."""
    options = attribute(uapi.U32_CLASSID, struct.pack("=I", class_id(spec.minor, ifindex)))
    options += attribute(uapi.U32_SEL, selector(spec.matches))
    body = tcmsg(ifindex, parent=kind_on(ifindex).root, info=filter_info(preference, spec.protocol))
    body += string(uapi.KIND, "u32") + attribute(uapi.OPTIONS, options)
    return Request(uapi.NEWTFILTER, netmsg.CREATE | netmsg.EXCLUSIVE, body)


def selector(matches: Iterable[U32Match]) -> bytes:
    """A terminal selector of cls_u32: mask and value in network order, the offsets in the host's."""
    listed = tuple(matches)
    packed = uapi.SEL.pack(uapi.TERMINAL, 0, len(listed), 0, 0, 0, 0, 0)
    for one in listed:
        packed += struct.pack(">II", one.mask, one.value) + struct.pack("=ii", one.offset, 0)
    return packed


def delete_filter(key: FilterKey, protocol: int, handle: int = 0) -> Request:
    """Delete all filters of one preference, whatever their kind; with a handle one hash table of u32.

    With the last filter of its preference a table is not shown any more, but stays as long as the qdisc.
    """
    info = filter_info(key.preference, protocol)
    chain = attribute(uapi.CHAIN, struct.pack("=I", key.chain))
    parent = class_id(key.minor, key.ifindex)
    head = tcmsg(key.ifindex, handle=handle, parent=parent, info=info)
    return Request(uapi.DELTFILTER, 0, head + (string(uapi.KIND, "u32") if handle else b"") + chain)


def is_tables(request: Request) -> bool:
    """Whether a request deletes a hash table: the kernel refuses that for the first one, which goes by itself."""
    return request.type == uapi.DELTFILTER and uapi.TCMSG.unpack_from(request.body)[2] != 0


def dump_qdiscs() -> Request:
    """All qdiscs of the namespace."""
    return Request(uapi.GETQDISC, netmsg.DUMP, tcmsg(0))


def get_root(ifindex: int) -> Request:
    """The root of our tree on a device, by its handle."""
    return Request(uapi.GETQDISC, netmsg.ECHO, tcmsg(ifindex, handle=kind_on(ifindex).root))


def get_root_of(ifindex: int) -> Request:
    """The root qdisc of a device, whatever it is."""
    return get_qdisc_at(ifindex, PARENT_ROOT)


def get_qdisc_at(ifindex: int, parent: int) -> Request:
    """The qdisc of a device at one place."""
    return Request(uapi.GETQDISC, netmsg.ECHO, tcmsg(ifindex, parent=parent))


def dump_classes(ifindex: int) -> Request:
    """The classes of our tree on a device, without those of the queues in it: fq_codel shows each flow as one."""
    return Request(uapi.GETTCLASS, netmsg.DUMP, tcmsg(ifindex, parent=kind_on(ifindex).root))


def get_class(ifindex: int, minor: int) -> Request:
    """One class; without NLM_F_ECHO the kernel answers nothing."""
    return Request(uapi.GETTCLASS, netmsg.ECHO, tcmsg(ifindex, handle=class_id(minor, ifindex)))


def dump_filters(ifindex: int, parent: int) -> Request:
    """All filters under one parent of a device, by its handle."""
    return Request(uapi.GETTFILTER, netmsg.DUMP, tcmsg(ifindex, parent=parent))


def get_link(ifindex: int, name: str = "") -> Request:
    """One device, without its counters; by its name where the index is 0."""
    body = uapi.IFINFO.pack(0, 0, ifindex, 0, 0)
    body += attribute(uapi.EXT_MASK, struct.pack("=I", uapi.SKIP_STATS))
    if name:
        body += string(uapi.IFNAME, name)
    return Request(uapi.GETLINK, 0, body)


def get_device_stats(ifindex: int) -> Request:
    """The 64-bit counters of one device."""
    return Request(uapi.GETSTATS, 0, struct.pack("=B3xII", 0, ifindex, 1 << (uapi.LINK64 - 1)))


def filter_info(preference: int, protocol: int) -> int:
    """Preference above, the Ethernet protocol in network order below."""
    return preference << 16 | ((protocol & 0xFF) << 8) | (protocol >> 8)
