"""What the kernel's traffic control answers, from bytes to specs and counters. Pure.

Requests to the kernel's traffic control as bytes, from specs. Pure.

Why no library encodes them: a class is written in 11 us instead of 670, a tree of 500 leaves is rebuilt in one batch,
an earlier root is put back with exactly the option bytes that the kernel gave, and the traps of a general encoder
(rate 0, rate strings, 32-bit rates) do not exist. The tests read everything through pyroute2, as a second opinion.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from netqos.linux import netlink
from netqos.linux.netlink import Message, Request, attribute, attributes, string
from netqos_tc.model.handles import INNER, PARENT_ROOT, class_id, kind_on, major_of, minor_of
from netqos_tc.model.keys import FilterKey
from netqos_tc.model.specs import ClassSpec, FilterSpec, RootSpec, U32Match


@dataclass(frozen=True, slots=True, kw_only=True)
class Counters:
    """What a qdisc or class has sent, dropped and holds."""

    sent_bytes: int = 0
    sent_packets: int = 0
    drops: int = 0
    backlog_bytes: int = 0
    backlog_packets: int = 0

    def without(self, other: Counters) -> Counters:
        """These less those of a part; what was read a moment later may be more, which then is nothing."""
        return Counters(
            sent_bytes=max(0, self.sent_bytes - other.sent_bytes),
            sent_packets=max(0, self.sent_packets - other.sent_packets),
            drops=max(0, self.drops - other.drops),
            backlog_bytes=max(0, self.backlog_bytes - other.backlog_bytes),
            backlog_packets=max(0, self.backlog_packets - other.backlog_packets),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Qdisc:
    """A qdisc of any kind. `handle` 0: the kernel's own default; `parent` PARENT_ROOT: the root of its device.

    `stats` are the counters as they came: of 1,000 nearly none are asked for. `egress_block` is the number of the
    block from which a clsact takes the filters at egress, 0 for its own. `is_sized`: it has a size table (stab).
    """

    ifindex: int
    kind: str
    handle: int
    parent: int
    options: bytes
    stats: bytes = b""
    egress_block: int = 0
    is_sized: bool = False

    @property
    def counters(self) -> Counters:
        """What it has sent, dropped and holds."""
        return _counters(self.stats)


@dataclass(frozen=True, slots=True, kw_only=True)
class HtbClass:
    """A class of our tree; `queue_handle` is that of its leaf's queue, 0 for one that the kernel made."""

    ifindex: int
    minor: int
    spec: ClassSpec
    queue_handle: int
    stats: bytes = b""

    @property
    def counters(self) -> Counters:
        """What it has sent, dropped and holds."""
        return _counters(self.stats)


def read_qdisc(message: Message) -> Qdisc:
    """A qdisc of any kind."""
    _family, ifindex, handle, parent, _info = netlink.TCMSG.unpack_from(message.body)
    parts = attributes(message.body, netlink.TCMSG.size)
    return Qdisc(
        ifindex=ifindex,
        kind=_text(parts.get(netlink.KIND, b"")),
        handle=handle,
        parent=parent,
        options=bytes(parts.get(netlink.OPTIONS, b"")),
        stats=parts.get(netlink.STATS2, b""),
        egress_block=int.from_bytes(parts.get(netlink.EGRESS_BLOCK, b""), sys.byteorder),
        is_sized=netlink.SIZE_TABLE in parts,
    )


def read_default_minor(options: bytes) -> int:
    """Return the default class of an HTB qdisc."""
    return int(netlink.HTB_GLOB.unpack_from(attributes(options)[netlink.HTB_INIT])[2])


def read_our_root(root: Qdisc) -> RootSpec:
    """The root of a tree of ours as a spec."""
    return RootSpec(default_minor=read_default_minor(root.options), is_sized=root.is_sized)


def read_class(message: Message) -> HtbClass:
    """A class of our tree. The kernel gives PARENT_ROOT as the parent of a class directly under the root."""
    _family, ifindex, handle, parent, queue = netlink.TCMSG.unpack_from(message.body)
    parts = attributes(message.body, netlink.TCMSG.size)
    minor = minor_of(handle)
    if parent == PARENT_ROOT:
        parent = kind_on(ifindex).root
    spec = read_htb_options(parts[netlink.OPTIONS], parent=parent, minor=minor)
    stats = parts.get(netlink.STATS2, b"")
    return HtbClass(ifindex=ifindex, minor=minor, spec=spec, queue_handle=queue, stats=stats)


def read_counters(message: Message) -> Counters:
    """The counters alone of a qdisc or class: what the fast loop reads of each, twenty times a second and more."""
    return _counters(attributes(message.body, netlink.TCMSG.size).get(netlink.STATS2, b""))


def read_htb_options(options: bytes, *, parent: int, minor: int) -> ClassSpec:
    """The parameters of a class; `prio` and `quantum` only of leaves, which are at level 0 of HTB."""
    return _read_htb_options(options, parent, is_inner=minor in INNER)


@lru_cache(maxsize=4096)
def _read_htb_options(options: bytes, parent: int, *, is_inner: bool) -> ClassSpec:
    """Equal classes are one object: most leaves of a level are equal, and all are as they were a pass before."""
    parts = attributes(options)
    numbers = netlink.HTB_OPT.unpack_from(parts[netlink.HTB_PARMS])
    is_inner = is_inner or numbers[15] > 0
    return ClassSpec(
        parent=parent,
        rate=_wide(parts, netlink.HTB_RATE64, numbers[5]),
        ceil=_wide(parts, netlink.HTB_CEIL64, numbers[11]),
        buffer=numbers[12],
        cbuffer=numbers[13],
        quantum=None if is_inner else numbers[14],
        prio=None if is_inner else numbers[16],
    )


def read_direct_packets(options: bytes) -> int:
    """The packets that an HTB qdisc sent unshaped."""
    return int(netlink.HTB_GLOB.unpack_from(attributes(options)[netlink.HTB_INIT])[4])


def read_filter(message: Message) -> FilterSpec | None:
    """A filter; None for the entries of u32 that only hold others together. Of another kind that is all we know."""
    _family, ifindex, *_rest, _info = netlink.TCMSG.unpack_from(message.body)
    parts, protocol = attributes(message.body, netlink.TCMSG.size), filter_protocol(message)
    kind = _text(parts.get(netlink.KIND, b""))
    if kind != "u32":
        return FilterSpec(kind=kind, protocol=protocol, matches=(), minor=0)
    options = attributes(parts.get(netlink.OPTIONS, b""))
    if netlink.U32_SEL not in options:
        return None
    (target,) = struct.unpack_from("=I", options.get(netlink.U32_CLASSID, bytes(4)))
    minor = minor_of(target) if major_of(target) in (0, kind_on(ifindex).major) else 0
    return FilterSpec(protocol=protocol, matches=_read_matches(options[netlink.U32_SEL]), minor=minor)


def is_hash_table(message: Message) -> bool:
    """Whether it is a hash table of u32, in which filters may be."""
    options = attributes(message.body, netlink.TCMSG.size).get(netlink.OPTIONS, b"")
    return filter_kind(message) == "u32" and netlink.U32_DIVISOR in attributes(options)


def filter_handle(message: Message) -> int:
    """The handle of a filter of any kind, or of a hash table of u32."""
    return int(netlink.TCMSG.unpack_from(message.body)[2])


def filter_kind(message: Message) -> str:
    """The kind of a filter."""
    return _text(attributes(message.body, netlink.TCMSG.size).get(netlink.KIND, b""))


def filter_protocol(message: Message) -> int:
    """The Ethernet protocol of a filter of any kind."""
    info = int(netlink.TCMSG.unpack_from(message.body)[4])
    return ((info & 0xFF) << 8) | ((info >> 8) & 0xFF)


def filter_preference(message: Message) -> int:
    """The preference of a filter of any kind."""
    return int(netlink.TCMSG.unpack_from(message.body)[4] >> 16)


def filter_chain(message: Message) -> int:
    """The chain of a filter of any kind; packets meet the first, 0, and go where its filters send them."""
    chain = attributes(message.body, netlink.TCMSG.size).get(netlink.CHAIN)
    return 0 if chain is None else int(struct.unpack("=I", chain)[0])


def _wide(parts: Mapping[int, bytes], kind: int, narrow: int) -> int:
    """A rate: the 64-bit one where the kernel gives it, since the 32-bit one is saturated then."""
    return int(struct.unpack("=Q", parts[kind])[0]) if kind in parts else narrow


def _counters(raw: bytes) -> Counters:
    stats = attributes(raw)
    sent_bytes, sent_packets = (
        netlink.BASIC.unpack_from(stats[netlink.STATS_BASIC]) if netlink.STATS_BASIC in stats else (0, 0)
    )
    waiting, backlog, drops, _requeues, _over = (
        netlink.QUEUE.unpack_from(stats[netlink.STATS_QUEUE])
        if netlink.STATS_QUEUE in stats
        else (0, 0, 0, 0, 0)
    )
    return Counters(
        sent_bytes=sent_bytes,
        sent_packets=sent_packets,
        drops=drops,
        backlog_bytes=backlog,
        backlog_packets=waiting,
    )


def _read_matches(selector: bytes) -> tuple[U32Match, ...]:
    count = netlink.SEL.unpack_from(selector)[2]
    found = []
    for number in range(count):
        mask, value = struct.unpack_from(">II", selector, netlink.SEL.size + 16 * number)
        (offset,) = struct.unpack_from("=i", selector, netlink.SEL.size + 16 * number + 8)
        found.append(U32Match(value=value, mask=mask, offset=offset))
    return tuple(found)


def _text(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")


_R2Q: Final = 10  # only for classes without a quantum, which we never make
_MOST_32: Final = 2**32 - 1
_INNER_QUANTUM: Final = 15_000
"""It means nothing for an inner class, but without one the kernel warns of its own choice."""


def tcmsg(ifindex: int, *, handle: int = 0, parent: int = 0, info: int = 0) -> bytes:
    """The fixed part of every message here."""
    return netlink.TCMSG.pack(0, ifindex, handle, parent, info)


def make_root(ifindex: int, spec: RootSpec) -> Request:
    """Put our HTB in the place of whatever the root is; one step, without a moment with no root."""
    options = attribute(
        netlink.HTB_INIT, netlink.HTB_GLOB.pack(netlink.HTB_VERSION, _R2Q, spec.default_minor, 0, 0)
    )
    body = (
        tcmsg(ifindex, handle=kind_on(ifindex).root, parent=PARENT_ROOT)
        + string(netlink.KIND, "htb")
        + attribute(netlink.OPTIONS, options)
    )
    return Request(netlink.NEWQDISC, netlink.CREATE | netlink.REPLACE, body)


def make_qdisc(ifindex: int, *, parent: int, handle: int, kind: str, options: bytes) -> Request:
    """Create a qdisc with options as a dump gave them."""
    body = tcmsg(ifindex, handle=handle, parent=parent) + string(netlink.KIND, kind)
    if options:
        body += attribute(netlink.OPTIONS, options)
    return Request(netlink.NEWQDISC, netlink.CREATE | netlink.REPLACE, body)


def delete_root(ifindex: int) -> Request:
    """Remove the root; the kernel puts its default there."""
    return Request(netlink.DELQDISC, 0, tcmsg(ifindex, parent=PARENT_ROOT))


def make_class(ifindex: int, minor: int, spec: ClassSpec, *, create: bool = True) -> Request:
    """Create or change a class, always with every parameter: what is left out falls back to a default."""
    body = tcmsg(ifindex, handle=class_id(minor, ifindex), parent=spec.parent) + string(netlink.KIND, "htb")
    return Request(
        netlink.NEWTCLASS,
        netlink.CREATE | netlink.REPLACE if create else 0,
        body + attribute(netlink.OPTIONS, htb_options(spec)),
    )


def htb_options(spec: ClassSpec) -> bytes:
    """The parameters of a class. Rates over 32 bits are saturated in the old field and whole in a second one."""
    if spec.rate < 1 or spec.ceil < 1:
        raise ValueError(f"an HTB class with rate {spec.rate} and ceil {spec.ceil} bytes per second")
    quantum = _INNER_QUANTUM if spec.quantum is None else spec.quantum
    packed = netlink.HTB_OPT.pack(
        *(0, netlink.LINKLAYER_ETHERNET, 0, 0, 0, min(spec.rate, _MOST_32)),
        *(0, netlink.LINKLAYER_ETHERNET, 0, 0, 0, min(spec.ceil, _MOST_32)),
        *(spec.buffer, spec.cbuffer, quantum, 0, spec.prio or 0),
    )
    return (
        attribute(netlink.HTB_PARMS, packed)
        + attribute(netlink.HTB_RATE64, struct.pack("=Q", spec.rate))
        + attribute(netlink.HTB_CEIL64, struct.pack("=Q", spec.ceil))
    )


def delete_class(ifindex: int, minor: int) -> Request:
    """Delete a class and its queue."""
    return Request(netlink.DELTCLASS, 0, tcmsg(ifindex, handle=class_id(minor, ifindex)))


def make_filter(ifindex: int, preference: int, spec: FilterSpec) -> Request:
    """Create a u32 filter on our root."""
    options = attribute(netlink.U32_CLASSID, struct.pack("=I", class_id(spec.minor, ifindex)))
    options += attribute(netlink.U32_SEL, selector(spec.matches))
    body = tcmsg(ifindex, parent=kind_on(ifindex).root, info=filter_info(preference, spec.protocol))
    body += string(netlink.KIND, "u32") + attribute(netlink.OPTIONS, options)
    return Request(netlink.NEWTFILTER, netlink.CREATE | netlink.EXCLUSIVE, body)


def selector(matches: Iterable[U32Match]) -> bytes:
    """A terminal selector of cls_u32: mask and value in network order, the offsets in the host's."""
    listed = tuple(matches)
    packed = netlink.SEL.pack(netlink.TERMINAL, 0, len(listed), 0, 0, 0, 0, 0)
    for one in listed:
        packed += struct.pack(">II", one.mask, one.value) + struct.pack("=ii", one.offset, 0)
    return packed


def delete_filter(key: FilterKey, protocol: int, handle: int = 0) -> Request:
    """Delete all filters of one preference, whatever their kind; with a handle one hash table of u32.

    With the last filter of its preference a table is not shown any more, but stays as long as the qdisc.
    """
    info = filter_info(key.preference, protocol)
    chain = attribute(netlink.CHAIN, struct.pack("=I", key.chain))
    parent = class_id(key.minor, key.ifindex)
    head = tcmsg(key.ifindex, handle=handle, parent=parent, info=info)
    return Request(netlink.DELTFILTER, 0, head + (string(netlink.KIND, "u32") if handle else b"") + chain)


def is_tables(request: Request) -> bool:
    """Whether a request deletes a hash table: the kernel refuses that for the first one, which goes by itself."""
    return request.type == netlink.DELTFILTER and netlink.TCMSG.unpack_from(request.body)[2] != 0


def dump_qdiscs() -> Request:
    """All qdiscs of the namespace."""
    return Request(netlink.GETQDISC, netlink.DUMP, tcmsg(0))


def get_root(ifindex: int) -> Request:
    """The root of our tree on a device, by its handle."""
    return Request(netlink.GETQDISC, netlink.ECHO, tcmsg(ifindex, handle=kind_on(ifindex).root))


def get_root_of(ifindex: int) -> Request:
    """The root qdisc of a device, whatever it is."""
    return get_qdisc_at(ifindex, PARENT_ROOT)


def get_qdisc_at(ifindex: int, parent: int) -> Request:
    """The qdisc of a device at one place."""
    return Request(netlink.GETQDISC, netlink.ECHO, tcmsg(ifindex, parent=parent))


def dump_classes(ifindex: int) -> Request:
    """The classes of our tree on a device, without those of the queues in it: fq_codel shows each flow as one."""
    return Request(netlink.GETTCLASS, netlink.DUMP, tcmsg(ifindex, parent=kind_on(ifindex).root))


def get_class(ifindex: int, minor: int) -> Request:
    """One class; without NLM_F_ECHO the kernel answers nothing."""
    return Request(netlink.GETTCLASS, netlink.ECHO, tcmsg(ifindex, handle=class_id(minor, ifindex)))


def dump_filters(ifindex: int, parent: int) -> Request:
    """All filters under one parent of a device, by its handle."""
    return Request(netlink.GETTFILTER, netlink.DUMP, tcmsg(ifindex, parent=parent))


def get_link(ifindex: int, name: str = "") -> Request:
    """One device, without its counters; by its name where the index is 0."""
    body = netlink.IFINFO.pack(0, 0, ifindex, 0, 0)
    body += attribute(netlink.EXT_MASK, struct.pack("=I", netlink.SKIP_STATS))
    if name:
        body += string(netlink.IFNAME, name)
    return Request(netlink.GETLINK, 0, body)


def get_device_stats(ifindex: int) -> Request:
    """The 64-bit counters of one device."""
    return Request(netlink.GETSTATS, 0, struct.pack("=B3xII", 0, ifindex, 1 << (netlink.LINK64 - 1)))


def filter_info(preference: int, protocol: int) -> int:
    """Preference above, the Ethernet protocol in network order below."""
    return preference << 16 | ((protocol & 0xFF) << 8) | (protocol >> 8)
