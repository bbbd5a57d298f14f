"""Read the managed nft table from the kernel: chains, rules, sets and elements."""

from __future__ import annotations

import errno
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from netqos.linux.netlink import Message, NetlinkSocket, Request, RequestFailed
from netqos_tc.classifier import matches, script, table
from netqos_tc.classifier import rules as pod_rules
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.nftables.rule_digests import RuleDigests
from netqos_tc.model import handles
from netqos_tc.model.keys import ElementKey, ElementMap, Key, RulesKey, SetKey, TableKey, chain_name
from netqos_tc.model.specs import (
    ChainSpec,
    ElementSpec,
    ForeignNftObject,
    RuleSpec,
    RulesSpec,
    SetSpec,
    Spec,
    TableSpec,
)

_SETS: Final = frozenset({*table.NODE_SETS, *table.METER_SETS})
_MAPS: Final = frozenset({*(which.value for which in table.maps(cgroups=True)), handles.RULES_MAP})


@dataclass(frozen=True, slots=True, kw_only=True)
class TableDump:
    """The undecoded table. Two dumps are equal if the table is, which is far cheaper to check than decoding."""

    is_dormant: bool
    sets: Sequence[Message]
    chains: Sequence[Message]
    rules: Sequence[Message]
    jumps: Sequence[Message]
    flowtables: Sequence[Message]
    objects: Sequence[Message]
    elements: Sequence[Message]
    node_addresses: Sequence[Message]


class TableReader:
    """Reads the managed table. A table or object that does not exist reads as empty or None."""

    def __init__(self, netfilter: NetlinkSocket) -> None:
        """The caller closes the socket."""
        self._netfilter = netfilter
        self.digests: Final = RuleDigests()

    async def generation(self) -> int:
        """Return the ruleset's generation number."""
        return nft.read_generation(await self._netfilter.get(nft.get_generation()))

    async def has_table(self) -> bool:
        """Check whether the table exists and has maps."""
        return bool(await self._dump(nft.dump_maps()))

    async def sets(self) -> frozenset[SetKey]:
        """Return the sets that pod rules look up."""
        return _managed_sets(_named_sets(await self._dump(nft.dump_maps())))

    async def elements(self, which: ElementMap) -> dict[ElementKey, ElementSpec]:
        """Return the elements of one classification map."""
        return _elements(await self._dump(nft.dump_elements(which.value)))

    async def rules(self) -> dict[RulesKey, RulesSpec]:
        """Return the rules of every pod."""
        rules = self.digests.read(await self._dump(nft.dump_rules()))
        jumps = _jumps(await self._dump(nft.dump_elements(handles.RULES_MAP)))
        return pod_rules.read(pod_rules.chains_of(_chains(await self._dump(nft.dump_chains()))), rules, jumps)

    async def dump(self) -> TableDump:
        """Fetch the whole table without decoding it."""
        sets = await self._dump(nft.dump_maps())
        names = {named_set.name for named_set in _named_sets(sets) if _is_managed_map(named_set)}
        maps = [which.value for which in table.maps(cgroups=True) if which.value in names]
        return TableDump(
            sets=sets,
            chains=[
                message for message in await self._dump(nft.dump_chains()) if nft.is_in_managed_table(message)
            ],
            rules=list(map(nft.without_counts, await self._dump(nft.dump_rules()))),
            jumps=await self._dump(nft.dump_elements(handles.RULES_MAP)),
            flowtables=await self._dump(nft.dump_flowtables()),
            objects=await self._dump(nft.dump_objects()),
            elements=[message for name in maps for message in await self._dump(nft.dump_elements(name))],
            node_addresses=[
                message
                for name in sorted(names & table.NODE_SETS.keys())
                for message in await self._dump(nft.dump_elements(name))
            ],
            is_dormant=await self._is_dormant(),
        )

    def decode(self, dump: TableDump) -> dict[Key, Spec]:
        """Decode the table, its sets, the pods' rules and the elements."""
        sets = _named_sets(dump.sets)
        chains = _chains(dump.chains)
        jumps = _jumps(dump.jumps)
        rules = self.digests.read(dump.rules)
        specs: dict[Key, Spec] = {}
        frame = _table_spec(sets, chains, rules, dormant=dump.is_dormant)
        if frame is not None:
            foreign = {
                *map(nft.read_flowtable, dump.flowtables),
                *map(nft.read_object, dump.objects),
                *_foreign_jumps(jumps),
            }
            specs[TableKey()] = replace(
                frame,
                foreign_objects=frame.foreign_objects | foreign,
                node_addresses=frozenset(
                    text for part in dump.node_addresses for text in nft.read_addresses(part)
                ),
                outdated_maps=frame.maps & nft.outdated_sets(dump.sets),
            )
        specs.update((key, SetSpec()) for key in _managed_sets(sets))
        specs.update(pod_rules.read(pod_rules.chains_of(chains), rules, jumps).items())
        specs.update(_elements(dump.elements).items())
        return specs

    async def read_object(self, key: ElementKey | SetKey | RulesKey) -> Spec | None:
        """Read one per-pod object."""
        if isinstance(key, RulesKey):
            return await self._read_pod_rules(key)
        if isinstance(key, SetKey):
            return None if await self._find(nft.get_set(key.name)) is None else SetSpec()
        reply = await self._find(nft.get_element(key))
        return None if reply is None else _elements([reply]).get(key)

    async def _read_pod_rules(self, key: RulesKey) -> RulesSpec | None:
        name = chain_name(key)
        reply = await self._find(nft.get_chain(name))
        chain = None if reply is None else nft.read_chain(reply)
        if chain is None:
            self.digests.forget([name])
            return None
        rules = self.digests.read_chain(name, await self._dump(nft.dump_rules(name)))
        jump = await self._find(nft.get_jump(handles.KINDS[key.direction].class_id(key.minor)))
        return pod_rules.read([chain], rules, [] if jump is None else nft.read_jumps(jump)).get(key)

    async def _is_dormant(self) -> bool:
        try:
            return nft.is_dormant(await self._netfilter.get(nft.get_table()))
        except RequestFailed:
            return False

    async def _find(self, request: Request) -> Message | None:
        return await self._netfilter.find(request, errno.ENOENT)

    async def _dump(self, request: Request) -> list[Message]:
        """Dump objects without the sequence and generation numbers, which differ from one dump to the next."""
        try:
            messages = await self._netfilter.dump(request)
        except RequestFailed as error:
            if error.refused.code != errno.ENOENT:
                raise
            return []
        header = bytes(nft.NFGENMSG_SIZE)
        return [
            Message(message.type, 0, 0, header + message.body[nft.NFGENMSG_SIZE :]) for message in messages
        ]


def _named_sets(messages: Iterable[Message]) -> frozenset[ForeignNftObject]:
    return frozenset(filter(None, map(nft.read_set, messages)))


def _chains(messages: Iterable[Message]) -> frozenset[ChainSpec]:
    return frozenset(filter(None, map(nft.read_chain, messages)))


def _jumps(messages: Iterable[Message]) -> list[nft.Jump]:
    return [jump for message in messages for jump in nft.read_jumps(message)]


def _elements(messages: Iterable[Message]) -> dict[ElementKey, ElementSpec]:
    return {key: spec for message in messages for key, spec in nft.read_elements(message)}


def _managed_sets(sets: Iterable[ForeignNftObject]) -> frozenset[SetKey]:
    return frozenset(SetKey(named_set.name) for named_set in sets if _is_managed_set(named_set))


def _is_managed_set(named: ForeignNftObject) -> bool:
    return named.kind == "set" and matches.is_set(named.name)


def _is_managed_map(named: ForeignNftObject) -> bool:
    return named.name in (_MAPS if named.kind == "map" else _SETS)


def _table_spec(
    sets: frozenset[ForeignNftObject],
    chains: frozenset[ChainSpec],
    rules: Sequence[RuleSpec],
    *,
    dormant: bool,
) -> TableSpec | None:
    if not sets and not chains:
        return None
    maps = frozenset(filter(_is_managed_map, sets))
    pod_chains = pod_rules.chains_of(chains)
    pod_chain_names = {chain.name for chain in pod_chains}
    return TableSpec(
        maps=frozenset(managed_map.name for managed_map in maps),
        chains=chains - pod_chains,
        rules=tuple(rule for name in table.CHAIN_NAMES for rule in rules if rule.chain == name),
        dormant=dormant,
        foreign_objects=frozenset(named_set for named_set in sets - maps if not _is_managed_set(named_set)),
        chains_with_foreign_rules=frozenset(
            rule.chain
            for rule in rules
            if rule.chain in pod_chain_names and pod_rules.is_foreign(rule.comment)
        ),
    )


def _foreign_jumps(jumps: Iterable[nft.Jump]) -> Iterator[ForeignNftObject]:
    """Yield the verdict map's elements for classids outside the managed trees."""
    majors = {handles.KINDS.tx.major, handles.KINDS.rx.major}
    for class_id, _chain, _comment in jumps:
        if handles.major_of(class_id) not in majors:
            yield ForeignNftObject(script.ELEMENT, handles.text(class_id))
