"""Build the requests for the managed HTB qdiscs, their classes and u32 filters, and decode them. No I/O."""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from pyroute2.netlink import rtnl

from netqos.linux import netlink
from netqos.linux.netlink import Message, Request, attributes, build, encode
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.qdiscs import make_qdisc
from netqos.linux.traffic_control.tc import Counters, Filter, Qdisc
from netqos.linux.traffic_control.tc_requests import filter_info, request
from netqos_tc.kernel.tc import uapi
from netqos_tc.kernel.tc.messages import HtbOptions, U32Key, U32Options
from netqos_tc.model.handles import INNER, PARENT_ROOT, TRANSIENT, class_id, kind_on, major_of, minor_of
from netqos_tc.model.keys import FilterKey
from netqos_tc.model.specs import ClassSpec, FilterSpec, RootSpec, U32Match

_HTB_VERSION: Final = 3
_R2Q: Final = 10  # applies only to classes without a quantum, and every managed class has one
_MAX_U32: Final = 2**32 - 1
_TC_U32_TERMINAL: Final = 1
_U32_KEY_SIZE: Final = 16
_TCA_XSTATS: Final = 4
_TOKENS: Final = struct.Struct("=12xii")  # struct tc_htb_xstats
_INNER_QUANTUM: Final = 15_000
"""An inner class does not use its quantum, but without one the kernel logs a warning about its own default."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HtbClass:
    """A class of a managed tree."""

    ifindex: int
    minor: int
    spec: ClassSpec
    stats: bytes = b""

    @property
    def counters(self) -> Counters:
        """The decoded statistics."""
        return tc.decode_counters(self.stats)


def make_root(ifindex: int, spec: RootSpec) -> Request:
    """Replace the root qdisc with the managed HTB, in one step."""
    init = {"version": _HTB_VERSION, "rate2quantum": _R2Q, "defcls": spec.default_minor}
    options = encode(build(HtbOptions, TCA_HTB_INIT=init))
    return make_qdisc(ifindex, parent=PARENT_ROOT, handle=kind_on(ifindex).root, kind="htb", options=options)


def make_class(ifindex: int, minor: int, spec: ClassSpec, *, create: bool = True) -> Request:
    """Create or change a class. Every parameter is sent, because the kernel resets those that are omitted."""
    return request(
        rtnl.RTM_NEWTCLASS,
        netlink.CREATE | netlink.REPLACE if create else 0,
        ifindex,
        handle=class_id(minor, ifindex),
        parent=spec.parent,
        kind="htb",
        options=htb_options(spec),
    )


@lru_cache(maxsize=1024)
def htb_options(spec: ClassSpec) -> bytes:
    """Encode the parameters of a class. Rates saturate in the 32-bit fields and are exact in the 64-bit ones."""
    if spec.rate < 1 or spec.ceil < 1:
        raise ValueError(f"an HTB class with rate {spec.rate} and ceil {spec.ceil} bytes per second")
    parameters = {
        "rate___reserved": uapi.TC_LINKLAYER_ETHERNET,  # pyroute2's name for tc_ratespec.linklayer
        "rate": min(spec.rate, _MAX_U32),
        "ceil___reserved": uapi.TC_LINKLAYER_ETHERNET,
        "ceil": min(spec.ceil, _MAX_U32),
        "buffer": spec.buffer,
        "cbuffer": spec.cbuffer,
        "quantum": _INNER_QUANTUM if spec.quantum is None else spec.quantum,
        "prio": spec.prio or 0,
    }
    return encode(
        build(HtbOptions, TCA_HTB_PARMS=parameters, TCA_HTB_RATE64=spec.rate, TCA_HTB_CEIL64=spec.ceil)
    )


def delete_class(ifindex: int, minor: int) -> Request:
    """Delete a class and its leaf qdisc."""
    return request(rtnl.RTM_DELTCLASS, 0, ifindex, handle=class_id(minor, ifindex))


def reset_leaf(ifindex: int, minor: int) -> list[Request]:
    """Fill a leaf's buckets and delete its qdisc, by giving it a child for a few microseconds.

    The kernel fills the buckets only when it creates a class, or when the class loses its last child
    (htb_parent_to_leaf in net/sched/sch_htb.c).
    """
    child = ClassSpec(
        parent=class_id(minor, ifindex), rate=1, ceil=1, buffer=1, cbuffer=1, prio=0, quantum=None
    )
    return [make_class(ifindex, TRANSIENT, child), delete_class(ifindex, TRANSIENT)]


def make_filter(ifindex: int, preference: int, spec: FilterSpec) -> Request:
    """Create a u32 filter on the managed root qdisc."""
    options = build(
        U32Options, TCA_U32_CLASSID=class_id(spec.minor, ifindex), TCA_U32_SEL=selector(spec.matches)
    )
    return request(
        rtnl.RTM_NEWTFILTER,
        netlink.CREATE | netlink.EXCLUSIVE,
        ifindex,
        parent=kind_on(ifindex).root,
        info=filter_info(preference, spec.protocol),
        kind="u32",
        options=encode(options),
    )


def selector(matches: Iterable[U32Match]) -> dict[str, object]:
    """Return the value of TCA_U32_SEL for a terminal selector."""
    keys = [
        encode(build(U32Key, {"key_mask": match.mask, "key_val": match.value, "key_off": match.offset}))
        for match in matches
    ]
    return {"flags": _TC_U32_TERMINAL, "nkeys": len(keys), "encoded_keys": b"".join(keys)}


def delete_filter(key: FilterKey, protocol: int, handle: int = 0) -> Request:
    """Delete all filters of one preference or, given a handle, one u32 hash table.

    Once the last filter of its preference is gone, a hash table is hidden from dumps but lives as long as the qdisc.
    """
    return request(
        rtnl.RTM_DELTFILTER,
        0,
        key.ifindex,
        handle=handle,
        parent=class_id(key.minor, key.ifindex),
        info=filter_info(key.preference, protocol),
        kind="u32" if handle else None,
        chain=key.chain,
    )


def deletes_hash_table(sent: Request) -> bool:
    """Check whether a request deletes a u32 hash table. That fails for the root table, which needs no deletion."""
    return bool(sent.type == rtnl.RTM_DELTFILTER and tc.TCMSG.unpack_from(sent.body)[2])


def get_root(ifindex: int) -> Request:
    """Request the managed root qdisc of a device, by its handle."""
    return request(rtnl.RTM_GETQDISC, netlink.ECHO, ifindex, handle=kind_on(ifindex).root)


def dump_classes(ifindex: int) -> Request:
    """Request the classes of the managed HTB only; an unfiltered dump also lists each fq_codel flow as a class."""
    return tc_requests.dump_classes(ifindex, kind_on(ifindex).root)


def get_class(ifindex: int, minor: int) -> Request:
    """Request one class. The kernel replies only with NLM_F_ECHO."""
    return request(rtnl.RTM_GETTCLASS, netlink.ECHO, ifindex, handle=class_id(minor, ifindex))


def read_default_minor(options: bytes) -> int:
    """Return the default class of an HTB qdisc."""
    return int(uapi.HTB_GLOB.unpack_from(attributes(options)[uapi.TCA_HTB_INIT])[2])


def read_direct_packets(options: bytes) -> int:
    """Return the number of packets that an HTB qdisc sent unshaped."""
    return int(uapi.HTB_GLOB.unpack_from(attributes(options)[uapi.TCA_HTB_INIT])[4])


def read_root_spec(root: Qdisc) -> RootSpec:
    """Decode the root qdisc of a managed tree."""
    return RootSpec(default_minor=read_default_minor(root.options), has_size_table=root.has_size_table)


def read_class(message: Message) -> HtbClass:
    """Decode a class of a managed tree. The kernel reports the parent of a top-level class as PARENT_ROOT."""
    _family, ifindex, handle, parent, _info = tc.TCMSG.unpack_from(message.body)
    parts = attributes(message.body, tc.TCMSG.size)
    minor = minor_of(handle)
    if parent == PARENT_ROOT:
        parent = kind_on(ifindex).root
    spec = _read_htb_options(parts[tc.TCA_OPTIONS], parent, is_inner=minor in INNER)
    stats = parts.get(tc.TCA_STATS2, b"")
    return HtbClass(ifindex=ifindex, minor=minor, spec=spec, stats=stats)


def read_counters(message: Message) -> Counters:
    """Decode only the statistics of a qdisc or class."""
    return tc.decode_counters(tc.attribute_of(message.body, tc.TCA_STATS2))


def read_tokens(message: Message) -> tuple[int, int]:
    """Decode the tokens for a class's rate and ceiling, in ticks, as they were after its last packet."""
    tokens, ctokens = _TOKENS.unpack_from(tc.attribute_of(message.body, _TCA_XSTATS))
    return tokens, ctokens


def read_sent_bytes(message: Message) -> int:
    """Decode only the byte counter of a qdisc or class."""
    return tc.decode_sent_bytes(tc.attribute_of(message.body, tc.TCA_STATS2))


def filter_spec(entry: Filter, ifindex: int = 0) -> FilterSpec | None:
    """Convert a filter, or return None for a u32 entry without a selector. Other kinds yield only kind and protocol."""
    if entry.kind != "u32":
        return FilterSpec(kind=entry.kind, protocol=entry.protocol, matches=(), minor=0)
    if not entry.sees_packets:
        return None
    target = int.from_bytes(entry.options.get(uapi.TCA_U32_CLASSID, b""), sys.byteorder)
    minor = minor_of(target) if major_of(target) in (0, kind_on(ifindex).major) else 0
    return FilterSpec(
        protocol=entry.protocol, matches=_read_matches(entry.options[tc.TCA_U32_SEL]), minor=minor
    )


def is_hash_table(entry: Filter) -> bool:
    """Check whether a dumped filter is a u32 hash table."""
    return entry.kind == "u32" and uapi.TCA_U32_DIVISOR in entry.options


@lru_cache(maxsize=4096)
def _read_htb_options(options: bytes, parent: int, *, is_inner: bool) -> ClassSpec:
    """Decode class parameters. `prio` and `quantum` apply only to leaves, which are at HTB level 0."""
    parts = attributes(options)
    rate, ceil, buffer, cbuffer, quantum, level, prio = uapi.HTB_OPT.unpack_from(parts[uapi.TCA_HTB_PARMS])
    is_inner = is_inner or level > 0
    return ClassSpec(
        parent=parent,
        rate=int.from_bytes(parts.get(uapi.TCA_HTB_RATE64, b""), sys.byteorder) or rate,
        ceil=int.from_bytes(parts.get(uapi.TCA_HTB_CEIL64, b""), sys.byteorder) or ceil,
        buffer=buffer,
        cbuffer=cbuffer,
        quantum=None if is_inner else quantum,
        prio=None if is_inner else prio,
    )


def _read_matches(encoded: bytes) -> tuple[U32Match, ...]:
    """Decode the keys of a selector: mask and value are in network byte order, the offset in host order."""
    matches = []
    for number in range(uapi.U32_SEL.unpack_from(encoded)[2]):
        start = uapi.U32_SEL.size + _U32_KEY_SIZE * number
        mask, value = struct.unpack_from(">II", encoded, start)
        (offset,) = struct.unpack_from("=i", encoded, start + 8)
        matches.append(U32Match(value=value, mask=mask, offset=offset))
    return tuple(matches)
