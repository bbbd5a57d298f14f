"""Read the edge table (`netqos_tc.classifier.edge_table`) from the kernel, without the recorded connections."""

from __future__ import annotations

import errno
import ipaddress
import sys
from collections.abc import Mapping
from functools import partial
from typing import Final

from netqos.linux.netlink import DumpDecoder, Message, NetlinkSocket, Request, RequestFailed, attributes
from netqos.model.levels import Direction
from netqos_tc.classifier import edge_table
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.nftables.rule_digests import RuleDigests
from netqos_tc.model import handles
from netqos_tc.model.specs import EdgeElement, EdgeSpec, ForeignNftObject

_COUNTERS: Final = frozenset(ForeignNftObject("counter", name) for name in edge_table.COUNTERS)
_ADDED_IN_PLACE: Final = frozenset({ForeignNftObject("counter", edge_table.RECEIVED)})
"""A table of 0.7.0 lacks these. Replacing it would forget the recorded connections."""
_ADDRESS_KEYED: Final = frozenset({*edge_table.ADDRESS_SETS, *edge_table.SIBLINGS.values()})


class EdgeReader:
    """Reads the edge table of one namespace."""

    def __init__(self, netfilter: NetlinkSocket) -> None:
        """The caller closes the socket."""
        self._netfilter = netfilter
        self._decoders = {
            name: DumpDecoder(partial(_counted_elements, name)) for name in edge_table.STATIC_SETS
        }
        self.digests: Final = RuleDigests("edge-rules")

    async def read(self) -> EdgeSpec | None:
        """Return the table, or None if it does not exist."""
        table = await self._netfilter.find(nft.get_table(nft.EDGE), errno.ENOENT)
        if table is None:
            self.digests.read([])
            return None
        sets = await self._dump(nft.dump_maps(nft.EDGE))
        names = frozenset(named.name for named in map(nft.read_set, sets) if named)
        chains = [
            nft.read_chain(message, nft.EDGE)
            for message in await self._dump(nft.dump_chains(nft.EDGE.family))
        ]
        rules = self.digests.read(await self._dump(nft.dump_rules(table=nft.EDGE)))
        objects = frozenset(map(nft.read_object, await self._dump(nft.dump_objects(nft.EDGE))))
        elements = [
            edge_element
            for name in edge_table.STATIC_SETS
            for edge_element, _packets in await self._elements(name)
        ]
        return EdgeSpec(
            sets=names,
            chains=frozenset(filter(None, chains)),
            rules=tuple(sorted(rules, key=lambda rule: rule.chain)),
            elements=frozenset(elements),
            is_damaged=nft.is_dormant(table)
            or objects | _ADDED_IN_PLACE != _COUNTERS
            or bool(nft.outdated_sets(sets)),
        )

    async def matches(self) -> frozenset[tuple[Direction, str]]:
        """Return the direction and address of each element of the address maps that has matched a packet."""
        matched_addresses = set[tuple[Direction, str]]()
        for name, direction in edge_table.ADDRESS_SETS.items():
            matched_addresses.update(
                (direction, edge_element.key)
                for edge_element, packets in await self._elements(name)
                if packets
            )
        return frozenset(matched_addresses)

    async def _elements(self, name: str) -> list[tuple[EdgeElement, int]]:
        """Return the elements of a set, each with the packets that it has counted."""
        decoded = self._decoders[name].decode(await self._dump(nft.dump_elements(name, nft.EDGE)))
        return [element for in_message in decoded for element in in_message]

    async def _dump(self, request: Request) -> list[Message]:
        try:
            return await self._netfilter.dump(request)
        except RequestFailed as error:
            if error.refused.code != errno.ENOENT:
                raise
            return []


def _counted_elements(name: str, message: Message) -> tuple[tuple[EdgeElement, int], ...]:
    return tuple(
        (_element(name, raw_element), nft.read_element_packets(raw_element))
        for raw_element in nft.each_element(message)
    )


def _element(name: str, element: Mapping[int, bytes]) -> EdgeElement:
    """Decode an element to nft syntax. Another process may have replaced its set by one of any type."""
    key = attributes(element.get(nft.ELEMENT_KEY, b"")).get(nft.DATA_VALUE, b"")
    data = attributes(element.get(nft.ELEMENT_DATA, b""))
    is_address = name in _ADDRESS_KEYED and len(key) in {4, 16}
    chain = nft.verdict_chain(data)
    return EdgeElement(
        name,
        str(ipaddress.ip_address(key)) if is_address else _class_id(key),
        _class_id(data[nft.DATA_VALUE]) if nft.DATA_VALUE in data else chain and f"jump {chain}",
    )


def _class_id(value: bytes) -> str:
    return handles.text(int.from_bytes(value[:4], sys.byteorder))
