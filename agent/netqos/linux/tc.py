"""Qdiscs, filters and flowtables, decoded as far as needed to recognise other software's limiters and redirects.

No I/O. Attribute numbers are from include/uapi/linux/{rtnetlink,pkt_sched,pkt_cls}.h, tc_act/tc_mirred.h and
netfilter/nf_tables.h.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from netqos.linux.links import u32
from netqos.linux.netlink import attributes, each_attribute, text

ROOT: Final = 0xFFFFFFFF
CLSACT: Final = 0xFFFFFFF1
HOOKS: Final = {"ingress": 0xFFFFFFF2, "egress": 0xFFFFFFF3}
"""The parents of a clsact qdisc's filters. The first also lists the filters of an `ingress` qdisc."""

MANAGED_CLSACT_SUFFIX: Final = "+clsact"
MANAGED_CLSACT_COOKIE: Final = b"netqos+hook"
"""A qdisc cannot carry a mark, so filters record that netqos created their clsact qdisc: the ebpf backend's by this
suffix of their name, the tc backend's by this cookie of their action."""

_TCMSG: Final = struct.Struct("=B3xiIII")
_NFGENMSG: Final = struct.Struct("=BBH")
_NFT_FAMILIES: Final = {1: "inet", 2: "ip", 5: "netdev", 7: "bridge", 10: "ip6"}

_TCA_KIND, _TCA_OPTIONS = 1, 2
_TCA_PARMS = 1  # TCA_TBF_PARMS and TCA_HTB_PARMS, which both start with a struct tc_ratespec
_RATE_OFFSET = 8
_TCA_RATE64: Final = {"tbf": 4, "htb": 6}
_TCA_ACTIONS: Final = {"u32": 7, "matchall": 2, "flower": 3, "basic": 3, "bpf": 1, "fw": 4}
_TCA_BPF_NAME, _TCA_BPF_ID, _TCA_U32_SEL = 7, 11, 5
_TCA_ACT_KIND, _TCA_ACT_OPTIONS, _TCA_ACT_COOKIE, _TCA_MIRRED_PARMS = 1, 2, 6, 2
_MIRRED_IFINDEX_OFFSET = 24
_NFTA_FLOWTABLE_TABLE, _NFTA_FLOWTABLE_NAME, _NFTA_FLOWTABLE_HOOK, _NFTA_FLOWTABLE_FLAGS = 1, 2, 3, 7
_NFTA_FLOWTABLE_HOOK_DEVS, _NFT_FLOWTABLE_HW_OFFLOAD = 3, 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Qdisc:
    """A qdisc. `rate_bps` is 0 unless it limits the rate."""

    device: int
    kind: str
    handle: int
    parent: int
    rate_bps: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """A tc filter, with its BPF program and the ifindex that it redirects to (`target`), if it has them."""

    kind: str
    program: str = ""
    program_id: int = 0
    target: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Flowtable:
    """An nftables flowtable. `is_offloaded` means that the NIC forwards its flows in hardware."""

    name: str
    devices: tuple[str, ...]
    is_offloaded: bool


def is_leaf_qdisc_of(body: bytes, majors: frozenset[int]) -> bool:
    """Check whether a qdisc's parent is a class with one of these majors, without reading its attributes."""
    parent = _TCMSG.unpack_from(body)[3]
    return parent != ROOT and parent >> 16 in majors


def decode_qdisc(body: bytes) -> Qdisc:
    """Decode an RTM_NEWQDISC message."""
    _family, device, handle, parent, _info = _TCMSG.unpack_from(body)
    attrs = attributes(body, _TCMSG.size)
    kind = text(attrs.get(_TCA_KIND, b""))
    rate_bps = _rate_bps(attrs, kind) if kind == "tbf" else 0
    return Qdisc(device=device, kind=kind, handle=handle, parent=parent, rate_bps=rate_bps)


def decode_class(body: bytes) -> tuple[int, int]:
    """Return a class's id and its rate in bits per second, which is 0 unless it is an HTB class."""
    handle = _TCMSG.unpack_from(body)[2]
    attrs = attributes(body, _TCMSG.size)
    return handle, _rate_bps(attrs, "htb") if text(attrs.get(_TCA_KIND, b"")) == "htb" else 0


def decode_filter(body: bytes) -> Filter | None:
    """Decode an RTM_NEWTFILTER message. Return None for a chain head or a u32 hash table."""
    attrs = attributes(body, _TCMSG.size)
    kind, options = text(attrs.get(_TCA_KIND, b"")), attributes(attrs.get(_TCA_OPTIONS, b""))
    if not options or (kind == "u32" and _TCA_U32_SEL not in options):
        return None
    target = _mirred_target(options.get(_TCA_ACTIONS.get(kind, 0), b""))
    if kind != "bpf":
        return Filter(kind=kind, target=target)
    name = text(options.get(_TCA_BPF_NAME, b"")) or "a program"
    return Filter(kind=kind, program=name, program_id=u32(options.get(_TCA_BPF_ID)), target=target)


def marks_managed_clsact(body: bytes) -> bool:
    """Check whether an RTM_NEWTFILTER message records that netqos created the filter's qdisc.

    A backend copies the other's mark to its own filter, so that the last to leave after a switch deletes the qdisc.
    """
    attrs = attributes(body, _TCMSG.size)
    kind = text(attrs.get(_TCA_KIND, b""))
    if kind not in {"bpf", "u32"}:
        return False
    options = attributes(attrs.get(_TCA_OPTIONS, b""))
    name = text(options.get(_TCA_BPF_NAME, b"")) if kind == "bpf" else ""
    return (name.startswith("netqos_") and name.endswith(MANAGED_CLSACT_SUFFIX)) or any(
        attributes(action).get(_TCA_ACT_COOKIE) == MANAGED_CLSACT_COOKIE
        for _order, action in each_attribute(options.get(_TCA_ACTIONS[kind], b""))
    )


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


def _rate_bps(attrs: Mapping[int, bytes], kind: str) -> int:
    """Prefer the 64-bit rate, which the kernel adds when the 32-bit rate saturates."""
    options = attributes(attrs.get(_TCA_OPTIONS, b""))
    if _TCA_RATE64[kind] in options:
        return int(struct.unpack("=Q", options[_TCA_RATE64[kind]])[0]) * 8
    return u32(options.get(_TCA_PARMS, b"")[_RATE_OFFSET:]) * 8


def _mirred_target(actions: bytes) -> int:
    """Return the ifindex of the first mirred action, or 0."""
    for _order, raw in each_attribute(actions):
        action = attributes(raw)
        if text(action.get(_TCA_ACT_KIND, b"")) == "mirred":
            parms = attributes(action.get(_TCA_ACT_OPTIONS, b"")).get(_TCA_MIRRED_PARMS, b"")
            return u32(parms[_MIRRED_IFINDEX_OFFSET:])
    return 0
