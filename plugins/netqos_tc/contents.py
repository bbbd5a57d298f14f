"""Whether the rules of our table are still what they were made as.

A rule is recognised by its comment, which whoever replaces it may keep. Nothing in the kernel changes a rule, but
another one may take its place; so what a rule does, as the kernel tells it, is kept here from when it was first seen,
and in the state folder over restarts. One that does something else is nobody's. What we make anew ourselves is
forgotten first.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from netqos.backend import StateStore
from netqos_tc import nfwire
from netqos_tc.netmsg import Message
from netqos_tc.reading import Reading
from netqos_tc.spec import RuleSpec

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
    rule, expressions = nfwire.read_rule(message)
    return rule, _digest(rule.comment.encode()), _digest(expressions)


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=_DIGITS // 2).hexdigest()
