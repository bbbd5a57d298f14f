"""Reads our nft table as the kernel has it: chains, rules, sets, elements. Decides nothing.

Whether the rules of our table are still what they were made as.

A rule is recognised by its comment, which whoever replaces it may keep. Nothing in the kernel changes a rule, but
another one may take its place; so what a rule does, as the kernel tells it, is kept here from when it was first seen,
and in the state folder over restarts. One that does something else is nobody's. What we make anew ourselves is
forgotten first.

Answers of the kernel that are read again and again: those that are as they were are not taken apart once more.
"""

from __future__ import annotations

import errno
import hashlib
import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace
from typing import Final, Generic, TypeVar

from netqos.backend import StateStore
from netqos.linux.netlink import Channel, Message, Request, RequestRefused
from netqos_tc.classifier import matches, script, table
from netqos_tc.classifier import rules as classifier_rules
from netqos_tc.kernel import nft
from netqos_tc.model import handles
from netqos_tc.model import keys as model_keys
from netqos_tc.model.keys import ElementKey, ElementMap, Key, RulesKey, SetKey, TableKey
from netqos_tc.model.specs import (
    ChainSpec,
    ElementSpec,
    RuleSpec,
    RulesSpec,
    SetSpec,
    Spec,
    Stranger,
    TableSpec,
)

T = TypeVar("T")

_HEAD: Final = 4
"""Of struct nfgenmsg the generation of the ruleset is in it, which changes all the time; of struct tcmsg nothing is."""


class Reading(Generic[T]):
    """What some messages say, by `read`. What was not among the last ones is forgotten."""

    def __init__(self, read: Callable[[Message], T]) -> None:
        """Nothing was read yet. `read` depends on the message alone."""
        self._read = read
        self._bodies: list[bytes] = []
        self._values: Sequence[T] = ()

    def all(self, messages: Sequence[Message]) -> Sequence[T]:
        """What each says; the very object of the last time where all are the same."""
        bodies = [message.body[_HEAD:] for message in messages]
        if bodies != self._bodies:
            known = dict(zip(self._bodies, self._values, strict=True))
            self._values = [
                known[body] if body in known else self._read(message)
                for body, message in zip(bodies, messages, strict=True)
            ]
            self._bodies = bodies
        return self._values


_DOCUMENT: Final = "rules"
_DIGITS: Final = 8
_Parsed = tuple[RuleSpec, str, str]
"""A rule by its comment, and its comment and what it does as digests."""


class Contents:
    """What rules do, by chain and comment, as far as known; comments and what they do as digests."""

    def __init__(self) -> None:
        """Nothing is known."""
        self._known: Mapping[str, Mapping[str, str]] = {}
        self._is_kept = False
        self._texts: dict[str, tuple[Mapping[str, str], str]] = {}
        self._reading = Reading(_parse)
        self._read: tuple[Sequence[_Parsed], list[RuleSpec]] | None = None

    def read(self, messages: Sequence[Message]) -> list[RuleSpec]:
        """All rules of our table; one that is not what it was has no comment any more.

        The very list of the last time where nothing differs.
        """
        parsed = self._reading.all(messages)
        if self._read is None or self._read[0] is not parsed:
            known: dict[str, dict[str, str]] = {}
            rules = [self._judged(one, known) for one in parsed]
            self._learn(known)
            self._read = parsed, rules
        return self._read[1]

    def read_chain(self, chain: str, messages: Sequence[Message]) -> list[RuleSpec]:
        """The rules of one chain, likewise."""
        known: dict[str, dict[str, str]] = {}
        rules = [self._judged(_parse(message), known) for message in messages]
        self._learn({**self._known, chain: known.get(chain, {})})
        self._read = None
        return rules

    def forget(self, chains: Iterable[str]) -> None:
        """Take the rules of some chains for what they are when they are seen next: we have made them anew."""
        gone = frozenset(chains)
        self._learn({chain: rules for chain, rules in self._known.items() if chain not in gone})
        self._read = None

    def remember(self, state: StateStore) -> None:
        """Know what an earlier daemon has kept; nothing where that is no document of ours."""
        kept = state.load(_DOCUMENT)
        known = dict(self._known)
        for chain, text in kept.items() if isinstance(kept, dict) else ():
            digests = [str(text)[at : at + _DIGITS] for at in range(0, len(str(text)), _DIGITS)]
            known[str(chain)] = dict(zip(digests[::2], digests[1::2], strict=False))
        self._known = known

    def keep(self, state: StateStore) -> None:
        """Keep what is known, a text for each chain; without any the document goes. Nothing where all is kept."""
        if self._is_kept:
            return
        self._is_kept = True
        known = {chain: self._text_of(chain, rules) for chain, rules in sorted(self._known.items()) if rules}
        self._texts = known
        if known:
            state.save(_DOCUMENT, {chain: text for chain, (_rules, text) in known.items()})
        else:
            state.delete(_DOCUMENT)

    def renew(self, state: StateStore) -> None:
        """Keep it again, for the folder may have been removed."""
        self._is_kept = False
        self.keep(state)

    def _text_of(self, chain: str, rules: Mapping[str, str]) -> tuple[Mapping[str, str], str]:
        before = self._texts.get(chain)
        if before is not None and before[0] is rules:
            return before
        return rules, "".join(comment + content for comment, content in sorted(rules.items()))

    def _learn(self, known: Mapping[str, Mapping[str, str]]) -> None:
        if known != self._known:
            self._known, self._is_kept = known, False

    def _judged(self, parsed: _Parsed, known: dict[str, dict[str, str]]) -> RuleSpec:
        """The rule, and what it was first seen to do, which goes to `known`."""
        rule, comment, content = parsed
        first = self._known.get(rule.chain, {}).get(comment, content)
        first = known.setdefault(rule.chain, {}).setdefault(comment, first)
        return rule if content == first else replace(rule, comment="")


def _parse(message: Message) -> _Parsed:
    rule, expressions = nft.read_rule(message)
    return rule, _digest(rule.comment.encode()), _digest(expressions)


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=_DIGITS // 2).hexdigest()


_MAPS: Final = frozenset({*(one.value for one in table.maps(cgroups=True)), handles.RULES_MAP})

Lead = tuple[int, str, str]
"""Where the map of chains leads: a class's full id, the chain, and the comment."""


class TableReader:
    """Reads through a channel of one namespace; `contents` are what the rules were when they were first read."""

    def __init__(self, netfilter: Channel) -> None:
        """The channel stays the caller's."""
        self._netfilter = netfilter
        self.contents: Final = Contents()
        self._chains = Reading(nft.read_chain)
        self._leads = Reading(nft.read_leads)
        self._elements = {one: Reading(nft.read_elements) for one in table.maps(cgroups=True)}
        self._sets = Reading(nft.read_set)
        self._flows = Reading(nft.read_flowtable)
        self._objects = Reading(nft.read_object)
        self._parts: tuple[object, ...] = ()
        self._specs: Mapping[Key, Spec] = {}

    def generation(self) -> int:
        """The number of the ruleset's last change in this namespace."""
        return nft.read_generation(self._netfilter.get(nft.get_generation()))

    def has_table(self) -> bool:
        """Whether our nft table is there with its maps."""
        return bool(self._dump_table(nft.dump_maps()))

    def sets(self) -> frozenset[SetKey]:
        """The sets of our table that rules look up."""
        return _sets_of_ours(map(nft.read_set, self._dump_table(nft.dump_maps())))

    def chains(self) -> frozenset[ChainSpec]:
        """The chains of our table."""
        found = map(nft.read_chain, self._dump_table(nft.dump_chains()))
        return frozenset(one for one in found if one is not None)

    def is_dormant(self) -> bool:
        """Whether our table is there but switched off."""
        try:
            return nft.is_dormant(self._netfilter.get(nft.get_table()))
        except RequestRefused:
            return False

    def elements(self, which: ElementMap) -> dict[ElementKey, ElementSpec]:
        """The elements of one map, empty where it is not there."""
        found: dict[ElementKey, ElementSpec] = {}
        for message in self._dump_table(nft.dump_elements(which)):
            found.update(nft.read_elements(message))
        return found

    def frame(self) -> TableSpec | None:
        """The table without what is in it of workloads, None where it is not there; rules by their comments alone."""
        named = list(map(nft.read_set, self._dump_table(nft.dump_maps())))
        requests = map(nft.dump_rules, table.CHAIN_NAMES)
        rules = [nft.read_rule(one)[0] for request in requests for one in self._dump_table(request)]
        return _framed(named, self.chains(), rules, dormant=self.is_dormant())

    def specs(self) -> Mapping[Key, Spec]:
        """Our table, with its elements and the rules of workloads; nothing where it is not there.

        It must not be changed: where nothing differs it is the very mapping of the last time.
        """
        named = self._sets.all(self._dump_table(nft.dump_maps()))
        chains = self._chains.all(self._dump_table(nft.dump_chains()))
        rules = self.contents.read(self._dump_table(nft.dump_rules()))
        leads = self._leads.all(self._dump_table(nft.dump_leads()))
        flows = self._flows.all(self._dump_table(nft.dump_flowtables()))
        objects = self._objects.all(self._dump_table(nft.dump_objects()))
        names = {one.name for one in named if one is not None and _is_map_of_ours(one)}
        elements = [
            reading.all(self._dump_table(nft.dump_elements(which))) if which.value in names else ()
            for which, reading in self._elements.items()
        ]
        dormant = self.is_dormant()
        parts = (dormant, named, chains, rules, leads, flows, objects, *elements)
        if not self._parts or not all(map(operator.is_, parts, self._parts)):
            self._parts = parts
            known = frozenset(filter(None, chains))
            led = [one for listed in leads for one in listed]
            frame = _framed(named, known, rules, dormant=dormant)
            if frame is not None:
                others = {*flows, *objects, *_strange_leads(led)}
                frame = replace(frame, strangers=frame.strangers | others)
            self._specs = {
                **({TableKey(): frame} if frame is not None else {}),
                **dict.fromkeys(_sets_of_ours(named), SetSpec()),
                **dict(classifier_rules.read(classifier_rules.chains_of(known), rules, led).items()),
                **{key: spec for found in elements for listed in found for key, spec in listed},
            }
        return self._specs

    def again(self, last: Mapping[Key, Spec], keys: Iterable[Key]) -> dict[Key, Spec]:
        """What was read before, with some objects in the table as they are now: each is asked for by itself."""
        found = dict(last)
        for key in keys:
            spec = self._one(key)
            if spec is None:
                found.pop(key, None)
            else:
                found[key] = spec
        return found

    def rules(self) -> dict[RulesKey, RulesSpec]:
        """The rules of every workload."""
        rules = self.contents.read(self._dump_table(nft.dump_rules()))
        leads = self._leads.all(self._dump_table(nft.dump_leads()))
        return classifier_rules.read(
            classifier_rules.chains_of(self.chains()), rules, [one for listed in leads for one in listed]
        )

    def _one(self, key: Key) -> Spec | None:
        """One object in the table, None where it is not there."""
        match key:
            case ElementKey():
                found = self._netfilter.seek(nft.get_element(key), errno.ENOENT)
                return dict(nft.read_elements(found)).get(key) if found is not None else None
            case SetKey(name):
                return (
                    SetSpec() if self._netfilter.seek(nft.get_set(name), errno.ENOENT) is not None else None
                )
            case RulesKey():
                return self._rules_of(key)
            case _:
                raise TypeError(f"{key} is not in the table")

    def _rules_of(self, key: RulesKey) -> RulesSpec | None:
        name = model_keys.chain_name(key)
        found = self._netfilter.seek(nft.get_chain(name), errno.ENOENT)
        chain = nft.read_chain(found) if found is not None else None
        if chain is None:
            self.contents.forget([name])
            return None
        rules = self.contents.read_chain(name, self._dump_table(nft.dump_rules(name)))
        lead = self._netfilter.seek(
            nft.get_lead(handles.KINDS[key.direction].class_id(key.minor)), errno.ENOENT
        )
        leads = nft.read_leads(lead) if lead is not None else []
        return classifier_rules.read([chain], rules, leads).get(key)

    def _dump_table(self, request: Request) -> list[Message]:
        """A dump of something in our table, empty where that is not there."""
        try:
            return self._netfilter.dump(request)
        except RequestRefused as problem:
            if problem.refused.code != errno.ENOENT:
                raise
            return []


def _sets_of_ours(named: Iterable[Stranger | None]) -> frozenset[SetKey]:
    return frozenset(SetKey(one.name) for one in named if one is not None and _is_set_of_ours(one))


def _is_set_of_ours(met: Stranger) -> bool:
    return met.kind == "set" and matches.is_set(met.name)


def _is_map_of_ours(met: Stranger) -> bool:
    return met.kind == "map" and met.name in _MAPS


def _framed(
    named: Iterable[Stranger | None],
    chains: frozenset[ChainSpec],
    rules: Sequence[RuleSpec],
    *,
    dormant: bool,
) -> TableSpec | None:
    """The table without what is in it, None where it is not there."""
    sets = frozenset(filter(None, named))
    if not sets and not chains:
        return None
    ours = frozenset(one for one in sets if _is_map_of_ours(one))
    workloads = classifier_rules.chains_of(chains)
    return TableSpec(
        maps=frozenset(one.name for one in ours),
        chains=chains - workloads,
        rules=_in_order(rules),
        dormant=dormant,
        strangers=frozenset(one for one in sets - ours if not _is_set_of_ours(one)),
        invaded=_invaded(frozenset(one.name for one in workloads), rules),
    )


def _invaded(chains: Set[str], rules: Iterable[RuleSpec]) -> frozenset[str]:
    return frozenset(
        one.chain for one in rules if one.chain in chains and classifier_rules.is_foreign(one.comment)
    )


def _strange_leads(leads: Iterable[Lead]) -> Iterator[Stranger]:
    """Elements of the map to chains for classes that are nobody's of ours."""
    majors = {kind.major for kind in (handles.KINDS.tx, handles.KINDS.rx)}
    for source, _chain, _comment in leads:
        if handles.major_of(source) not in majors:
            yield Stranger(script.ELEMENT, handles.text(source))


def _in_order(rules: Iterable[RuleSpec]) -> tuple[RuleSpec, ...]:
    """The rules of our chains, chain by chain, as `classify.table_spec` lists them."""
    by_chain: dict[str, list[RuleSpec]] = {name: [] for name in table.CHAIN_NAMES}
    for rule in rules:
        if rule.chain in by_chain:
            by_chain[rule.chain].append(rule)
    return tuple(rule for name in table.CHAIN_NAMES for rule in by_chain[name])
