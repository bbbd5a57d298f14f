"""Detect rules of a managed nft table that were replaced under the same comment.

netqos recognizes a rule by its comment, which another process can keep when it replaces the rule. So a digest of each
rule's expressions is recorded when the rule is first seen, and persisted in the state directory. A rule whose digest
differs later is reported without its comment, which makes it foreign.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from netqos.backend import StateStore
from netqos.linux.netlink import Message
from netqos_tc.kernel.nftables import nft
from netqos_tc.model.specs import RuleSpec

_DIGITS: Final = 8


class RuleDigests:
    """The digest of each rule's expressions, by chain and by the digest of the rule's comment."""

    def __init__(self, document: str = "rules") -> None:
        """Start without digests. `document` names them in the state directory."""
        self._document = document
        self._known: Mapping[str, Mapping[str, str]] = {}
        self._is_saved = False

    def read(self, messages: Sequence[Message]) -> list[RuleSpec]:
        """Decode all rules of the table, and drop the digests of rules that no longer exist."""
        seen: dict[str, dict[str, str]] = {}
        rules = [self._verified(message, seen) for message in messages]
        self._update(seen)
        return rules

    def read_chain(self, chain: str, messages: Sequence[Message]) -> list[RuleSpec]:
        """Decode the rules of one chain."""
        seen: dict[str, dict[str, str]] = {}
        rules = [self._verified(message, seen) for message in messages]
        self._update({**self._known, chain: seen.get(chain, {})})
        return rules

    def forget(self, chains: Iterable[str]) -> None:
        """Drop the digests of chains that netqos has just rewritten."""
        rewritten = frozenset(chains)
        self._update({chain: rules for chain, rules in self._known.items() if chain not in rewritten})

    def load(self, state: StateStore) -> None:
        """Add the digests that an earlier daemon saved. A malformed document is ignored."""
        saved = state.load(self._document)
        known = dict(self._known)
        for chain, text in saved.items() if isinstance(saved, dict) else ():
            digests = [str(text)[start : start + _DIGITS] for start in range(0, len(str(text)), _DIGITS)]
            known[str(chain)] = dict(zip(digests[::2], digests[1::2], strict=False))
        self._known = known

    def save(self, state: StateStore, *, force: bool = False) -> None:
        """Persist the digests if they changed, as one string per chain. Without digests, delete the document."""
        if self._is_saved and not force:
            return
        self._is_saved = True
        document = {
            chain: "".join(comment + content for comment, content in sorted(rules.items()))
            for chain, rules in sorted(self._known.items())
            if rules
        }
        if document:
            state.save(self._document, document)
        else:
            state.delete(self._document)

    def _update(self, known: Mapping[str, Mapping[str, str]]) -> None:
        if known != self._known:
            self._known = known
            self._is_saved = False

    def _verified(self, message: Message, seen: dict[str, dict[str, str]]) -> RuleSpec:
        """Decode a rule, and record in `seen` the digest that it had when it was first read."""
        rule, expressions = nft.read_rule(nft.without_counts(message))
        comment = _digest(rule.comment.encode())
        content = _digest(expressions)
        first = self._known.get(rule.chain, {}).get(comment, content)
        first = seen.setdefault(rule.chain, {}).setdefault(comment, first)
        return rule if content == first else replace(rule, comment="")


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=_DIGITS // 2).hexdigest()
