"""Build nfnetlink requests for nftables, and decode the managed table's chains, rules and elements. No I/O.

The table itself is created from text through libnftables. Map elements are written as netlink messages, so that each
element gets its own error.

Layouts are from include/uapi/linux/netfilter/{nfnetlink,nf_tables}.h.
"""

from __future__ import annotations

import ipaddress
import re
import struct
import sys
from collections.abc import Iterable, Iterator, Mapping
from functools import cache, lru_cache
from typing import Final, NamedTuple

from pyroute2.netlink import nlmsg
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg, nftsocket

from netqos.linux import netlink, nft_compat
from netqos.linux.netlink import Message, Request, attributes, build, each_attribute, nested, text
from netqos_tc.classifier import unnamed
from netqos_tc.kernel.tc.messages import NftObjectMessage
from netqos_tc.model.handles import EDGE_TABLE, KINDS, RULES_MAP, SET_NAME, TABLE, minor_of
from netqos_tc.model.keys import CGROUP_MAPS, ElementKey, ElementMap
from netqos_tc.model.specs import ChainSpec, ElementSpec, ForeignNftObject, RuleSpec

NFPROTO_INET: Final = 1
NFPROTO_NETDEV: Final = 5
NFGENMSG_SIZE: Final = 4

_BATCH_BEGIN: Final = 16
_BATCH_END: Final = 17

# NFTA_* attributes, and their flags
TABLE_NAME: Final = 1  # the first attribute of every object
_TABLE_FLAGS: Final = 2
_DORMANT: Final = 1
CHAIN_NAME: Final = 3
CHAIN_HOOK: Final = 4
_CHAIN_POLICY: Final = 5
HOOK_NUMBER: Final = 1
HOOK_PRIORITY: Final = 2
_HOOK_DEVICE: Final = 3
_HOOK_DEVICES: Final = 4
RULE_CHAIN: Final = 2
RULE_HANDLE: Final = 3
RULE_EXPRESSIONS: Final = 4
_RULE_USERDATA: Final = 7
_SET_NAME: Final = 2
SET_FLAGS: Final = 3
_SET_KEY_LENGTH: Final = 5
_ANONYMOUS: Final = 1
_MAP: Final = 8
_OBJECT_NAME: Final = 2  # also NFTA_FLOWTABLE_NAME
_OBJECT_TYPE: Final = 3
_OBJECT_DATA: Final = 4
_COUNTER_BYTES: Final = 1
_COUNTER_PACKETS: Final = 2
_LIST_SET: Final = 2
_LIST_ELEMENTS: Final = 3
ELEMENT_KEY: Final = 1
ELEMENT_DATA: Final = 2
_ELEMENT_USERDATA: Final = 6
_ELEMENT_EXPRESSION: Final = 7
_EXPRESSION_DATA: Final = 2
DATA_VALUE: Final = 1
_DATA_VERDICT: Final = 2
_VERDICT_CHAIN: Final = 2
_GENERATION: Final = 1
_COMMENT: Final = 0  # libnftnl's NFTNL_UDATA_RULE_COMMENT and NFTNL_UDATA_SET_ELEM_COMMENT

_COUNTER: Final = 1
_OBJECT_KINDS: Final = {
    _COUNTER: "counter",
    2: "quota",
    3: "ct helper",
    4: "limit",
    7: "ct timeout",
    8: "secmark",
    9: "ct expectation",
    10: "synproxy",
}
_SET_LOOKUP: Final = re.compile(re.escape(struct.pack("=HH", 22, 1)) + f"({SET_NAME})\0".encode())
"""Matches an NFTA_LOOKUP_SET attribute that names the set of a pod rule."""

_RULE_COUNTER: Final = re.compile(
    b"(counter\\x00.{4}%b).{8}(%b)(.{8})"
    % tuple(re.escape(struct.pack("=HH", 12, kind)) for kind in (_COUNTER_BYTES, _COUNTER_PACKETS)),
    re.DOTALL,
)
"""Matches a rule's `counter` expression: up to its bytes, the header of its packets, and their number."""

Jump = tuple[int, str, str]
"""An element of the verdict map for pod rules: classid, target chain and comment."""


class Table(NamedTuple):
    """An nftables table. `family` is its NFPROTO value."""

    family: int
    name: str


MANAGED: Final = Table(NFPROTO_INET, TABLE)
EDGE: Final = Table(NFPROTO_NETDEV, EDGE_TABLE)


@cache
def get_generation() -> Request:
    """Request the ruleset's generation number, which every transaction in the namespace increments."""
    return _request(nftsocket.NFT_MSG_GETGEN, 0, nfgen_msg, 0)


@cache
def get_table(table: Table = MANAGED) -> Request:
    """Request one table."""
    return _request(
        nftsocket.NFT_MSG_GETTABLE, 0, nftsocket.nft_table_msg, table.family, NFTA_TABLE_NAME=table.name
    )


@cache
def dump_tables() -> Request:
    """Request the tables of all families."""
    return _request(nftsocket.NFT_MSG_GETTABLE, netlink.DUMP, nftsocket.nft_table_msg, 0)


@cache
def dump_chains(family: int = NFPROTO_INET) -> Request:
    """Request the chains of all tables of a family; the kernel does not filter them by table."""
    return _request(nftsocket.NFT_MSG_GETCHAIN, netlink.DUMP, nftsocket.nft_chain_msg, family)


def get_chain(name: str) -> Request:
    """Request one chain of the managed table."""
    names = {"NFTA_CHAIN_TABLE": TABLE, "NFTA_CHAIN_NAME": name}
    return _request(nftsocket.NFT_MSG_GETCHAIN, 0, nftsocket.nft_chain_msg, NFPROTO_INET, **names)


@lru_cache(maxsize=64)
def dump_rules(chain: str = "", table: Table = MANAGED) -> Request:
    """Request the rules of a table or of one chain, in order. The dump is empty if that does not exist."""
    names = {"NFTA_RULE_TABLE": table.name, "NFTA_RULE_CHAIN": chain or None}
    return _request(nftsocket.NFT_MSG_GETRULE, netlink.DUMP, nftsocket.nft_rule_msg, table.family, **names)


@cache
def dump_maps(table: Table = MANAGED) -> Request:
    """Request the sets and maps of a table."""
    return _request(
        nftsocket.NFT_MSG_GETSET, netlink.DUMP, nftsocket.nft_set_msg, table.family, NFTA_SET_TABLE=table.name
    )


def get_set(name: str, table: Table = MANAGED) -> Request:
    """Request one set or map."""
    names = {"NFTA_SET_TABLE": table.name, "NFTA_SET_NAME": name}
    return _request(nftsocket.NFT_MSG_GETSET, 0, nftsocket.nft_set_msg, table.family, **names)


@cache
def dump_flowtables() -> Request:
    """Request the flowtables in the managed table."""
    kind = nftsocket.nft_flowtable_msg
    return _request(
        nftsocket.NFT_MSG_GETFLOWTABLE, netlink.DUMP, kind, NFPROTO_INET, NFTA_FLOWTABLE_TABLE=TABLE
    )


@cache
def dump_objects(table: Table = MANAGED) -> Request:
    """Request the stateful objects in a table."""
    return _request(
        nftsocket.NFT_MSG_GETOBJ, netlink.DUMP, NftObjectMessage, table.family, NFTA_OBJ_TABLE=table.name
    )


def get_counter(name: str, table: Table) -> Request:
    """Request a named counter."""
    names = {"NFTA_OBJ_TABLE": table.name, "NFTA_OBJ_NAME": name, "NFTA_OBJ_TYPE": _COUNTER}
    return _request(nftsocket.NFT_MSG_GETOBJ, 0, NftObjectMessage, table.family, **names)


@lru_cache(maxsize=64)
def dump_elements(name: str, table: Table = MANAGED) -> Request:
    """Request the elements of a set or map. Fails with ENOENT if it does not exist."""
    return _element_request(nftsocket.NFT_MSG_GETSETELEM, netlink.DUMP, name, None, table=table)


def get_element(key: ElementKey) -> Request:
    """Request one element of a classification map."""
    element = nested(NFTA_SET_ELEM_KEY=_element_key(key))
    return _element_request(nftsocket.NFT_MSG_GETSETELEM, 0, key.map.value, element)


def get_jump(class_id: int) -> Request:
    """Request one element of the verdict map for pod rules."""
    element = nested(NFTA_SET_ELEM_KEY=nested(NFTA_DATA_VALUE=class_id.to_bytes(4, sys.byteorder)))
    return _element_request(nftsocket.NFT_MSG_GETSETELEM, 0, RULES_MAP, element)


def add_element(key: ElementKey, spec: ElementSpec) -> Request:
    """Add an element. Fails with EBUSY if the key already maps to another class."""
    class_id = KINDS[key.map.direction].class_id(spec.minor)
    element = nested(
        NFTA_SET_ELEM_KEY=_element_key(key),
        NFTA_SET_ELEM_DATA=nested(NFTA_DATA_VALUE=class_id.to_bytes(4, sys.byteorder)),
        NFTA_SET_ELEM_USERDATA=[("NFTNL_UDATA_SET_ELEM_COMMENT", f"{spec.owner}\0")],
    )
    return _element_request(nftsocket.NFT_MSG_NEWSETELEM, netlink.CREATE, key.map.value, element)


def delete_element(key: ElementKey) -> Request:
    """Delete an element. Fails with ENOENT if it does not exist."""
    element = nested(NFTA_SET_ELEM_KEY=_element_key(key))
    return _element_request(nftsocket.NFT_MSG_DELSETELEM, 0, key.map.value, element)


def batch_begin() -> Request:
    """Open a transaction."""
    return Request.of(_BATCH_BEGIN, 0, build(nfgen_msg, {"res_id": NFNL_SUBSYS_NFTABLES}))


def batch_end() -> Request:
    """Commit a transaction."""
    return Request.of(_BATCH_END, 0, build(nfgen_msg, {"res_id": NFNL_SUBSYS_NFTABLES}))


def nft_attributes(message: Message) -> Mapping[int, bytes]:
    """Return the attributes of an nftables message."""
    return attributes(message.body, NFGENMSG_SIZE)


def number(value: bytes | None) -> int:
    """Decode an unsigned nftables attribute, which is big-endian. A missing attribute is 0."""
    return int.from_bytes(value or b"", "big")


def each_element(message: Message) -> Iterator[Mapping[int, bytes]]:
    """Yield the attributes of each set element in a message."""
    for _kind, element in each_attribute(nft_attributes(message).get(_LIST_ELEMENTS, b"")):
        yield attributes(element)


def verdict_chain(data: Mapping[int, bytes]) -> str:
    """Return the chain that a verdict jumps or goes to, or an empty string."""
    return text(attributes(data.get(_DATA_VERDICT, b"")).get(_VERDICT_CHAIN, b""))


def read_generation(message: Message) -> int:
    """Decode the generation number."""
    return number(nft_attributes(message)[_GENERATION])


def is_in_managed_table(message: Message) -> bool:
    """Check whether an object of the inet family belongs to the managed table."""
    return text(nft_attributes(message)[TABLE_NAME]) == TABLE


def read_chain(message: Message, table: Table = MANAGED) -> ChainSpec | None:
    """Decode a chain, or return None for a chain of another table."""
    parts = nft_attributes(message)
    if text(parts[TABLE_NAME]) != table.name:
        return None
    hook = attributes(parts.get(CHAIN_HOOK, b""))
    return ChainSpec(
        name=text(parts[CHAIN_NAME]),
        hook=_signed(hook.get(HOOK_NUMBER)),
        priority=_signed(hook.get(HOOK_PRIORITY)),
        policy=_signed(parts.get(_CHAIN_POLICY)),
        devices=hook_devices(hook),
    )


def hook_devices(hook: Mapping[int, bytes]) -> tuple[str, ...]:
    """Decode the devices of a chain's hook."""
    devices = [hook[_HOOK_DEVICE]] if _HOOK_DEVICE in hook else []
    devices += [device for _kind, device in each_attribute(hook.get(_HOOK_DEVICES, b""))]
    return tuple(dict.fromkeys(map(text, devices)))


def read_counter(message: Message) -> tuple[int, int]:
    """Decode the bytes and packets of a named counter."""
    counter = attributes(nft_attributes(message)[_OBJECT_DATA])
    return number(counter[_COUNTER_BYTES]), number(counter[_COUNTER_PACKETS])


def read_counter_name(message: Message) -> str:
    """Decode the name of a named counter."""
    return text(nft_attributes(message)[_OBJECT_NAME])


def read_element_packets(element: Mapping[int, bytes]) -> int:
    """Decode the packets that an element has counted; 0 if it has no counter."""
    counter = attributes(attributes(element.get(_ELEMENT_EXPRESSION, b"")).get(_EXPRESSION_DATA, b""))
    return number(counter.get(_COUNTER_PACKETS))


def is_dormant(message: Message) -> bool:
    """Check whether a table has the `dormant` flag."""
    return bool(number(nft_attributes(message).get(_TABLE_FLAGS)) & _DORMANT)


def read_rule(message: Message) -> tuple[RuleSpec, bytes]:
    """Decode a rule's chain, comment and set lookups, and return them with its encoded expressions."""
    parts = nft_attributes(message)
    expressions = parts.get(RULE_EXPRESSIONS, b"")
    rule = RuleSpec(
        chain=text(parts[RULE_CHAIN]),
        comment=_comment(parts.get(_RULE_USERDATA, b"")),
        sets=tuple(map(text, _SET_LOOKUP.findall(expressions))),
    )
    return rule, expressions


def without_counts(rule: Message) -> Message:
    """Zero a rule's counter, which would otherwise make every packet look like a change of the rule."""
    body = _RULE_COUNTER.sub(lambda match: match[1] + bytes(8) + match[2] + bytes(8), rule.body)
    return Message(rule.type, 0, 0, body)


def read_rule_packets(rule: Message) -> tuple[str, int] | None:
    """Decode a rule's chain and the packets that it has counted, or return None if it has no counter."""
    match = _RULE_COUNTER.search(rule.body)
    return None if match is None else (text(nft_attributes(rule)[RULE_CHAIN]), number(match[3]))


def read_set(message: Message) -> ForeignNftObject | None:
    """Decode the kind and name of a set or map, or return None for an anonymous one, which belongs to its rule."""
    parts = nft_attributes(message)
    flags = number(parts.get(SET_FLAGS))
    return (
        None
        if flags & _ANONYMOUS
        else ForeignNftObject("map" if flags & _MAP else "set", text(parts[_SET_NAME]))
    )


def outdated_sets(messages: Iterable[Message]) -> frozenset[str]:
    """Return the names of the sets and maps that must be declared again (`netqos.linux.nft_compat`)."""
    outdated = (read_set(message) for message in messages if _is_outdated(nft_attributes(message)))
    return frozenset(named.name for named in outdated if named)


def _is_outdated(parts: Mapping[int, bytes]) -> bool:
    is_cgroup_map = any(which.value == text(parts[_SET_NAME]) for which in CGROUP_MAPS.values())
    holds_ids = is_cgroup_map and number(parts.get(_SET_KEY_LENGTH)) > unnamed.CGROUP_KEY_BYTES
    return holds_ids or nft_compat.is_outdated(parts)


def read_addresses(message: Message) -> list[str]:
    """Decode the addresses among the set elements in one message."""
    keys = (
        attributes(element.get(ELEMENT_KEY, b"")).get(DATA_VALUE, b"") for element in each_element(message)
    )
    return [str(ipaddress.ip_address(key)) for key in keys if len(key) in {4, 16}]


def read_flowtable(message: Message) -> ForeignNftObject:
    """Decode a flowtable's name."""
    return ForeignNftObject("flowtable", text(nft_attributes(message)[_OBJECT_NAME]))


def read_object(message: Message) -> ForeignNftObject:
    """Decode the kind and name of a stateful object. An unknown kind is an empty string."""
    parts = nft_attributes(message)
    return ForeignNftObject(_OBJECT_KINDS.get(number(parts[_OBJECT_TYPE]), ""), text(parts[_OBJECT_NAME]))


def read_elements(message: Message) -> list[tuple[ElementKey, ElementSpec]]:
    """Decode the classification map elements in one message."""
    which = ElementMap(text(nft_attributes(message)[_LIST_SET]))
    elements = []
    for element in each_element(message):
        key = ElementKey(which, _read_key(which, attributes(element[ELEMENT_KEY])[DATA_VALUE]))
        class_id = int.from_bytes(attributes(element[ELEMENT_DATA])[DATA_VALUE], sys.byteorder)
        owner = _comment(element.get(_ELEMENT_USERDATA, b""))
        elements.append((key, ElementSpec(minor=minor_of(class_id), owner=owner)))
    return elements


def read_jumps(message: Message) -> list[Jump]:
    """Decode the verdict map elements in one message."""
    return [
        (
            int.from_bytes(attributes(element[ELEMENT_KEY])[DATA_VALUE], sys.byteorder),
            verdict_chain(attributes(element[ELEMENT_DATA])),
            _comment(element.get(_ELEMENT_USERDATA, b"")),
        )
        for element in each_element(message)
    ]


def _request(command: int, flags: int, kind: type[nlmsg], family: int, **values: object) -> Request:
    return Request.of(
        NFNL_SUBSYS_NFTABLES << 8 | command, flags, build(kind, {"nfgen_family": family}, **values)
    )


def _element_request(
    command: int, flags: int, name: str, element: dict[str, object] | None, *, table: Table = MANAGED
) -> Request:
    return _request(
        command,
        flags,
        nftsocket.nft_set_elem_list_msg,
        table.family,
        NFTA_SET_ELEM_LIST_TABLE=table.name,
        NFTA_SET_ELEM_LIST_SET=name,
        NFTA_SET_ELEM_LIST_ELEMENTS=None if element is None else [element],
    )


def _element_key(key: ElementKey) -> dict[str, object]:
    if isinstance(key.value, str):
        return nested(NFTA_DATA_VALUE=ipaddress.ip_address(key.value).packed)
    return nested(NFTA_DATA_VALUE=key.value.to_bytes(unnamed.CGROUP_KEY_BYTES, sys.byteorder))


@lru_cache(maxsize=4096)
def _read_key(which: ElementMap, value: bytes) -> str | int:
    """Decode an address as text, or a cgroup's key, which is in host byte order. An outdated map holds the id."""
    if which.depth is None:
        return str(ipaddress.ip_address(value))
    key = int.from_bytes(value, sys.byteorder)
    return key if len(value) == unnamed.CGROUP_KEY_BYTES else unnamed.cgroup_key(key)


def _signed(value: bytes | None) -> int:
    return -1 if value is None else int.from_bytes(value, "big", signed=True)


def _comment(userdata: bytes) -> str:
    return text(nft_compat.user_data(userdata).get(_COMMENT, b""))
