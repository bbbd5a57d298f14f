"""Decode foreign nftables rules to find those that set the packet priority. No I/O.

Layouts are from include/uapi/linux/netfilter/{nf_tables,xt_CLASSIFY}.h. A byte search rules out most rules first, so
none of kube-proxy's ten thousand is decoded.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from netqos.linux.netlink import Message, attributes, each_attribute, text
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.nftables.nft import Table, number

# NFTA_* attributes
_EXPRESSION_NAME = 1
_EXPRESSION_DATA = 2
_IMMEDIATE_REGISTER = 1
_IMMEDIATE_DATA = 2
_LOOKUP_SET = 1
_LOOKUP_DESTINATION = 3
_META_KEY = 2
_META_SOURCE = 3
_TARGET_NAME = 1
_TARGET_INFO = 3

_NFT_SET_EVAL: Final = 0x20
_NFT_META_PRIORITY: Final = 2
_NFT_REG_VERDICT: Final = 0

_SETS_PRIORITY: Final = (
    b"meta\0\0\0\0"
    + struct.pack("=HHHH", 20, _EXPRESSION_DATA, 8, _META_KEY)
    + struct.pack(">I", _NFT_META_PRIORITY)
    + struct.pack("=HH", 8, _META_SOURCE)
)
"""The bytes of `meta priority set`, in the order of nft_expr_dump() and nft_meta_set_dump()."""

_CLASSIFY: Final = b"CLASSIFY\0"
_READ_ONLY: Final = frozenset(
    {"cmp", "range", "counter", "limit", "quota", "log", "last", "match", "connlimit"}
)
"""Expressions that write no register."""

Value = int | str | None
"""A priority, the name of a map that supplies it, or None if it is computed per packet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignChain:
    """A chain. `hook` is None for a regular chain, and `devices` is set in the families that hook on devices."""

    name: str
    hook: int | None = None
    priority: int = 0
    devices: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Setter:
    """A rule that sets the priority, with each value that it sets."""

    chain: str
    handle: int
    values: tuple[Value, ...]


def read_table(message: Message) -> Table | None:
    """Decode a table, or return None if it is dormant."""
    return (
        None
        if nft.is_dormant(message)
        else Table(message.body[0], text(nft.nft_attributes(message)[nft.TABLE_NAME]))
    )


def read_chain(message: Message, table: Table) -> ForeignChain | None:
    """Decode a chain, or return None if it belongs to another table."""
    parts = nft.nft_attributes(message)
    if text(parts[nft.TABLE_NAME]) != table.name:
        return None
    name = text(parts[nft.CHAIN_NAME])
    hook = attributes(parts.get(nft.CHAIN_HOOK, b""))
    if nft.HOOK_NUMBER not in hook:
        return ForeignChain(name=name)
    return ForeignChain(
        name=name,
        hook=number(hook[nft.HOOK_NUMBER]),
        priority=int.from_bytes(hook.get(nft.HOOK_PRIORITY, b""), "big", signed=True),
        devices=nft.hook_devices(hook),
    )


def read_setter(message: Message) -> Setter | None:
    """Decode a rule that sets the priority, or return None for any other rule."""
    if _SETS_PRIORITY not in message.body and _CLASSIFY not in message.body:
        return None
    parts = nft.nft_attributes(message)
    values = tuple(_priorities(parts.get(nft.RULE_EXPRESSIONS, b"")))
    chain = text(parts[nft.RULE_CHAIN])
    handle = number(parts[nft.RULE_HANDLE])
    return Setter(chain=chain, handle=handle, values=values) if values else None


def read_jumps(message: Message) -> tuple[str, list[str], list[str]]:
    """Return a rule's chain, the chains that it jumps to directly, and the verdict maps that it looks up."""
    parts = nft.nft_attributes(message)
    jumps = []
    maps = []
    for name, data in _expressions(parts.get(nft.RULE_EXPRESSIONS, b"")):
        if name == "immediate" and (chain := nft.verdict_chain(attributes(data.get(_IMMEDIATE_DATA, b"")))):
            jumps.append(chain)
        elif (
            name == "lookup"
            and _LOOKUP_DESTINATION in data
            and number(data[_LOOKUP_DESTINATION]) == _NFT_REG_VERDICT
        ):
            maps.append(text(data[_LOOKUP_SET]))
    return text(parts[nft.RULE_CHAIN]), jumps, maps


def is_dynamic(message: Message) -> bool:
    """Check whether packets can update a map."""
    return bool(number(nft.nft_attributes(message).get(nft.SET_FLAGS)) & _NFT_SET_EVAL)


def read_map_values(message: Message) -> Iterator[int | str]:
    """Yield the values of the map elements in one message: priorities, or the names of chains."""
    for element in nft.each_element(message):
        data = attributes(element.get(nft.ELEMENT_DATA, b""))
        if chain := nft.verdict_chain(data):
            yield chain
        elif len(data.get(nft.DATA_VALUE, b"")) == 4:
            yield int(struct.unpack("=I", data[nft.DATA_VALUE])[0])


def _priorities(expressions: bytes) -> Iterator[Value]:
    """Yield each priority that a rule sets, by tracking what its registers hold."""
    registers: dict[int, Value] = {}
    for name, data in _expressions(expressions):
        if name == "immediate" and (value := attributes(data.get(_IMMEDIATE_DATA, b"")).get(nft.DATA_VALUE)):
            registers[number(data[_IMMEDIATE_REGISTER])] = (
                struct.unpack("=I", value)[0] if len(value) == 4 else None
            )
        elif name == "lookup":
            if _LOOKUP_DESTINATION in data:
                registers[number(data[_LOOKUP_DESTINATION])] = text(data[_LOOKUP_SET])
        elif name == "meta" and _META_SOURCE in data:
            if number(data[_META_KEY]) == _NFT_META_PRIORITY:
                yield registers.get(number(data[_META_SOURCE]))
        elif name == "target" and data.get(_TARGET_NAME) == _CLASSIFY:
            yield struct.unpack_from("=I", data[_TARGET_INFO])[0]
        elif name not in _READ_ONLY:
            registers.clear()


def _expressions(encoded: bytes) -> Iterator[tuple[str, Mapping[int, bytes]]]:
    for _kind, expression in each_attribute(encoded):
        parts = attributes(expression)
        yield text(parts[_EXPRESSION_NAME]), attributes(parts.get(_EXPRESSION_DATA, b""))
