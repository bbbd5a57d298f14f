"""Decode the kernel's qdiscs, classes, filters and actions, of any kind and owner, and nftables flowtables. No I/O.

`tc_requests` builds the requests. Attribute numbers are from include/uapi/linux: rtnetlink.h, pkt_sched.h, pkt_cls.h,
gen_stats.h, tc_act/tc_mirred.h and netfilter/nf_tables.h.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from netqos.linux.netlink import attribute, attributes, each_attribute, text
from netqos.linux.network.links import u32

ROOT: Final = 0xFFFFFFFF
CLSACT: Final = 0xFFFFFFF1
HOOKS: Final = {"ingress": 0xFFFFFFF2, "egress": 0xFFFFFFF3}
"""The parents of a clsact qdisc's filters. The first also lists the filters of an `ingress` qdisc."""

ALL_PROTOCOLS: Final = 0x0003
"""ETH_P_ALL."""

MANAGED_CLSACT_SUFFIX: Final = "+clsact"
MANAGED_CLSACT_COOKIE: Final = b"netqos+hook"
"""A qdisc cannot carry a mark, so filters record that netqos created their clsact qdisc: one without an action by this
suffix of its name, a redirect by this cookie of its action."""

SHARED_HANDLE: Final = 1
"""The handle that the kernel gives the first BPF filter of a preference, and that no filter of netqos may have.

AWS's network policy agent takes any filter with this handle for its own, whatever its preference.
"""

COUNTING_NAME: Final = "netqos_count"
COUNTING_HANDLE: Final = 0x4EC0
WINDOWS_HANDLE: Final = 0x4EC1
"""The filters that belong to no backend. They share one name, so that earlier releases ignore them all."""
MANAGED_CLSACT_FLAG: Final = 0x10000
"""In the handle of such a filter, this stands for `MANAGED_CLSACT_SUFFIX`."""

TCMSG: Final = struct.Struct("=B3xiIII")
"""struct tcmsg: family, ifindex, handle, parent, info."""

TCA_KIND = 1
TCA_OPTIONS = 2
TCA_STATS2 = 7
TCA_CHAIN = 11
TCA_U32_SEL: Final = 5
_TCA_STAB = 8
_TCA_EGRESS_BLOCK = 14
_TCA_PARMS = 1  # TCA_TBF_PARMS and TCA_HTB_PARMS, which both start with a struct tc_ratespec
_RATE_OFFSET = 8
_BUFFER_OFFSETS: Final = {"tbf": (28,), "htb": (24, 28)}  # in struct tc_tbf_qopt and tc_htb_opt
_TICK_S = 64e-9
_TCA_RATE64: Final = {"tbf": 4, "htb": 6}
_U32_SEL_BYTES = 16  # struct tc_u32_sel, which its keys follow
_U32_KEY_MASK: Final = struct.Struct("=I12x")
_TCA_BPF_OPS = 5
_RETURN_UNSPEC: Final = struct.pack("=HBBi", 0x06, 0, 0, -1)
"""The classic BPF program that continues the hook."""

_TCA_BPF_NAME = 7
_TCA_BPF_ID = 11
_TCA_ACTIONS: Final = {
    "u32": 7,
    "matchall": 2,
    "flower": 3,
    "basic": 3,
    "bpf": 1,
    "fw": 4,
    "cgroup": 1,
    "flow": 9,
    "route": 6,
}
"""TCA_*_ACT of each classifier."""

_TCA_ACT_KIND = 1
_TCA_ACT_OPTIONS = 2
_TCA_ACT_STATS = 4
_TCA_ACT_COOKIE = 6
_TCA_MIRRED_PARMS = 2
_MIRRED: Final = struct.Struct("=I16xiI")
_TCA_STATS_BASIC = 1
_TCA_STATS_QUEUE = 3
_STATS_BASIC: Final = struct.Struct("=QI")  # bytes, packets
_STATS_QUEUE: Final = struct.Struct("=IIIII")  # qlen, backlog, drops, requeues, overlimits

_NFGENMSG: Final = struct.Struct("=BBH")
_NFT_FAMILIES: Final = {1: "inet", 2: "ip", 5: "netdev", 7: "bridge", 10: "ip6"}
_NFTA_FLOWTABLE_TABLE = 1
_NFTA_FLOWTABLE_NAME = 2
_NFTA_FLOWTABLE_HOOK = 3
_NFTA_FLOWTABLE_FLAGS = 7
_NFTA_FLOWTABLE_HOOK_DEVS = 3
_NFT_FLOWTABLE_HW_OFFLOAD = 1


class Counters(NamedTuple):
    """The statistics of a qdisc, class or action."""

    sent_bytes: int = 0
    sent_packets: int = 0
    drops: int = 0
    backlog_bytes: int = 0
    backlog_packets: int = 0
    overlimits: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Qdisc:
    """A qdisc. Handle 0 marks a default qdisc of the kernel, and `rate_bps` is 0 unless it limits the rate.

    `burst_s` is the time in which that rate fills its token bucket.

    `options` and `stats` stay encoded, and are not compared because both can hold counters. `egress_block` is the
    shared filter block of a clsact, or 0. `has_size_table` says that the qdisc has a size table (`stab`).
    """

    device: int
    kind: str
    handle: int
    parent: int
    rate_bps: int = 0
    burst_s: float = 0
    options: bytes = field(default=b"", compare=False)
    stats: bytes = field(default=b"", compare=False)
    egress_block: int = 0
    has_size_table: bool = False

    @property
    def counters(self) -> Counters:
        """The decoded statistics."""
        return decode_counters(self.stats)


class Mirred(NamedTuple):
    """The parameters of a mirred action: its index, its mode (TCA_EGRESS_REDIR and so on) and the target's ifindex."""

    number: int
    mode: int
    target: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """An action of a filter. `options` and `stats` stay encoded."""

    kind: str
    cookie: bytes = b""
    options: bytes = b""
    stats: bytes = b""

    @property
    def mirred(self) -> Mirred | None:
        """The parameters, if this is a mirred action."""
        parameters = attribute(self.options, _TCA_MIRRED_PARMS) if self.kind == "mirred" else b""
        return Mirred(*_MIRRED.unpack_from(parameters)) if parameters else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """An entry of a filter dump, with its BPF program and the ifindex that it redirects to (`target`), if it has them.

    `protocol` is an EtherType. Packets start in chain 0. `options` holds the classifier's own attributes.
    """

    kind: str
    program: str = ""
    program_id: int = 0
    target: int = 0
    preference: int = 0
    protocol: int = 0
    handle: int = 0
    chain: int = 0
    options: Mapping[int, bytes] = field(default_factory=dict, compare=False)
    actions: tuple[Action, ...] = field(default=(), compare=False)

    @property
    def sees_packets(self) -> bool:
        """False for the entries that only head a preference, and for u32 hash tables."""
        return bool(self.options) and (self.kind != "u32" or TCA_U32_SEL in self.options)

    @property
    def may_end_hook_for_all(self) -> bool:
        """Whether the filter may give every packet a verdict, after which no later filter runs.

        An eBPF program cannot be read, so it may. A filter that selects packets by their contents does not count.
        """
        if self.kind == "u32":
            keys = self.options.get(TCA_U32_SEL, b"")[_U32_SEL_BYTES:]
            return not any(mask for (mask,) in _U32_KEY_MASK.iter_unpack(keys))
        if self.kind == "bpf":
            return self.options.get(_TCA_BPF_OPS) != _RETURN_UNSPEC
        return self.kind == "matchall"

    @property
    def is_managed(self) -> bool:
        """Whether netqos attached the filter, as its name or the cookie of its action shows."""
        has_cookie = any(action.cookie.startswith(b"netqos") for action in self.actions)
        return has_cookie or self.program.startswith("netqos")

    @property
    def marks_managed_clsact(self) -> bool:
        """Whether the filter records that netqos created its qdisc.

        A backend copies the other's mark to its own filter, so that the last to leave after a switch deletes the qdisc.
        """
        if self.program == COUNTING_NAME:
            return bool(self.handle & MANAGED_CLSACT_FLAG)
        is_named = self.program.startswith("netqos_") and self.program.endswith(MANAGED_CLSACT_SUFFIX)
        return is_named or any(action.cookie == MANAGED_CLSACT_COOKIE for action in self.actions)


@dataclass(frozen=True, slots=True, kw_only=True)
class Flowtable:
    """An nftables flowtable. `is_offloaded` means that the NIC forwards its flows in hardware."""

    name: str
    devices: tuple[str, ...]
    is_offloaded: bool


def without_leaf_qdiscs(bodies: Iterable[bytes], majors: frozenset[int]) -> list[bytes]:
    """Leave out the leaf qdiscs of the trees with these majors, and the children of those qdiscs."""
    leaf_majors: set[tuple[int, int]] = set()
    others = []
    for body in bodies:
        _family, ifindex, handle, parent, _info = TCMSG.unpack_from(body)
        if parent != ROOT and parent >> 16 in majors:
            leaf_majors.add((ifindex, handle >> 16))
        else:
            others.append((ifindex, parent >> 16, body))
    # A dump is in hash order, so a child can come before its parent.
    return [body for ifindex, parent_major, body in others if (ifindex, parent_major) not in leaf_majors]


def attribute_of(body: bytes, kind: int) -> bytes:
    """Return one attribute of a qdisc, class or filter message, or b"" if it is absent."""
    return attribute(body, kind, TCMSG.size)


def decode_qdisc(body: bytes) -> Qdisc:
    """Decode an RTM_NEWQDISC message."""
    _family, device, handle, parent, _info = TCMSG.unpack_from(body)
    attrs = attributes(body, TCMSG.size)
    kind = text(attrs.get(TCA_KIND, b""))
    return Qdisc(
        device=device,
        kind=kind,
        handle=handle,
        parent=parent,
        rate_bps=_rate_bps(attrs, kind) if kind == "tbf" else 0,
        burst_s=_burst_s(attrs, kind) if kind == "tbf" else 0,
        options=attrs.get(TCA_OPTIONS, b""),
        stats=attrs.get(TCA_STATS2, b""),
        egress_block=u32(attrs.get(_TCA_EGRESS_BLOCK)),
        has_size_table=_TCA_STAB in attrs,
    )


def decode_class(body: bytes) -> tuple[int, tuple[int, float]]:
    """Return a class's id with its rate and burst as in `Qdisc`, which are 0 unless it is an HTB class."""
    handle = TCMSG.unpack_from(body)[2]
    attrs = attributes(body, TCMSG.size)
    is_htb = text(attrs.get(TCA_KIND, b"")) == "htb"
    return handle, (_rate_bps(attrs, "htb"), _burst_s(attrs, "htb")) if is_htb else (0, 0)


def without_counting(entries: Iterable[Filter]) -> list[Filter]:
    """Leave out of a hook's dump the filters named `COUNTING_NAME`, and the entries that head their preferences."""
    listed = list(entries)
    heads = {(entry.chain, entry.preference, 0) for entry in listed if entry.program == COUNTING_NAME}
    return [
        entry
        for entry in listed
        if entry.program != COUNTING_NAME and (entry.chain, entry.preference, entry.handle) not in heads
    ]


def decode_filter(body: bytes) -> Filter:
    """Decode an RTM_NEWTFILTER message."""
    _family, _device, handle, _parent, info = TCMSG.unpack_from(body)
    attrs = attributes(body, TCMSG.size)
    kind = text(attrs.get(TCA_KIND, b""))
    options = attributes(attrs.get(TCA_OPTIONS, b""))
    actions = decode_actions(options.get(_TCA_ACTIONS.get(kind, -1), b""))
    is_program = kind == "bpf" and bool(options)
    return Filter(
        kind=kind,
        program=text(options.get(_TCA_BPF_NAME, b"")) or "a program" if is_program else "",
        program_id=u32(options.get(_TCA_BPF_ID)) if is_program else 0,
        target=next((mirred.target for action in actions if (mirred := action.mirred)), 0),
        preference=info >> 16,
        protocol=socket.ntohs(info & 0xFFFF),
        handle=handle,
        chain=u32(attrs.get(TCA_CHAIN)),
        options=options,
        actions=actions,
    )


def decode_actions(listed: bytes) -> tuple[Action, ...]:
    """Decode a list of actions, as a filter or an RTM_GETACTION reply holds it."""
    return tuple(
        Action(
            kind=text(attrs.get(_TCA_ACT_KIND, b"")),
            cookie=attrs.get(_TCA_ACT_COOKIE, b""),
            options=attrs.get(_TCA_ACT_OPTIONS, b""),
            stats=attrs.get(_TCA_ACT_STATS, b""),
        )
        for attrs in (attributes(action) for _order, action in each_attribute(listed))
    )


def decode_action_bytes(listed: bytes) -> int:
    """Decode only the byte counter of the one action in a list."""
    ((_order, action),) = each_attribute(listed)
    return decode_sent_bytes(attribute(action, _TCA_ACT_STATS))


def decode_counters(stats: bytes) -> Counters:
    """Decode the value of TCA_STATS2 or TCA_ACT_STATS."""
    basic = attribute(stats, _TCA_STATS_BASIC)
    queue = attribute(stats, _TCA_STATS_QUEUE)
    sent_bytes, sent_packets = _STATS_BASIC.unpack_from(basic) if basic else (0, 0)
    queued, backlog, drops, _requeues, overlimits = _STATS_QUEUE.unpack_from(queue) if queue else (0,) * 5
    return Counters(sent_bytes, sent_packets, drops, backlog, queued, overlimits)


def decode_sent_bytes(stats: bytes) -> int:
    """Decode only the byte counter, which the control loop reads many times a second."""
    basic = attribute(stats, _TCA_STATS_BASIC)
    return int(_STATS_BASIC.unpack_from(basic)[0]) if basic else 0


def decode_flowtable(body: bytes) -> Flowtable:
    """Decode an NFT_MSG_NEWFLOWTABLE message. The name includes family and table, as nft prints it."""
    family = _NFGENMSG.unpack_from(body)[0]
    attrs = attributes(body, _NFGENMSG.size)
    table, name = (text(attrs.get(key, b"")) for key in (_NFTA_FLOWTABLE_TABLE, _NFTA_FLOWTABLE_NAME))
    devices = attributes(attrs.get(_NFTA_FLOWTABLE_HOOK, b"")).get(_NFTA_FLOWTABLE_HOOK_DEVS, b"")
    flags = int.from_bytes(attrs.get(_NFTA_FLOWTABLE_FLAGS, b""), "big")
    return Flowtable(
        name=f"{_NFT_FAMILIES.get(family, family)} {table} {name}",
        devices=tuple(text(value) for _, value in each_attribute(devices)),
        is_offloaded=bool(flags & _NFT_FLOWTABLE_HW_OFFLOAD),
    )


def _burst_s(attrs: Mapping[int, bytes], kind: str) -> float:
    parameters = attributes(attrs.get(TCA_OPTIONS, b"")).get(_TCA_PARMS, b"")
    return min(u32(parameters[offset:]) for offset in _BUFFER_OFFSETS[kind]) * _TICK_S


def _rate_bps(attrs: Mapping[int, bytes], kind: str) -> int:
    """Prefer the 64-bit rate, which the kernel adds when the 32-bit rate saturates."""
    options = attributes(attrs.get(TCA_OPTIONS, b""))
    if _TCA_RATE64[kind] in options:
        return int(struct.unpack("=Q", options[_TCA_RATE64[kind]])[0]) * 8
    return u32(options.get(_TCA_PARMS, b"")[_RATE_OFFSET:]) * 8
