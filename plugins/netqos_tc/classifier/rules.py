"""Translate a workload's rules into nft chains, one per workload and direction.

The last rule of the shared chains looks up the packet's classid in a verdict map and jumps to the workload's chain.
Only that workload's packets have the classid, however they were classified. In the chain, the first matching rule
sets DSCP and class and returns. A packet that matches no rule, or finds no chain, stays in the workload's leaf and
under its limit.

Each nft rule's comment holds the index of the workload rule, the minor it sets (0 for none) and a digest of its
text.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Final

from netqos.model.levels import Direction
from netqos.model.rules import Rule
from netqos_tc.classifier import matches, table
from netqos_tc.classifier.matches import Line
from netqos_tc.classifier.sum_limits import Limit, Policers
from netqos_tc.model import handles
from netqos_tc.model.handles import RULES_MAP, TABLE
from netqos_tc.model.keys import Key, RulesKey, SetKey, chain_name
from netqos_tc.model.specs import ChainSpec, RuleSpec, RulesSpec, SetSpec, Spec

_CHAIN: Final = re.compile(r"r([0-9a-f]{1,4})(tx|rx)")
_SAFE_OWNER: Final = re.compile(r"[A-Za-z0-9:._/-]+")
_COMMENT: Final = re.compile(r"netqos 1 (\d{1,2}) ([0-9a-f]{1,4}) [0-9a-f]{16}")
_DROPPING: Final = "netqos 1 packets"
_WRONG_TARGET: Final = "to"
_SKIP_OUTER: Final = "fib saddr type local return"


def key_of(chain: str) -> RulesKey | None:
    """Parse the name of a workload chain; return None for any other name."""
    match = _CHAIN.fullmatch(chain)
    key = RulesKey(Direction(match[2]), int(match[1], 16)) if match else None
    return key if key is not None and chain_name(key) == chain and handles.is_pod_minor(key.minor) else None


def chains_of(chains: Iterable[ChainSpec]) -> frozenset[ChainSpec]:
    """Select the workload chains. A base chain never is one, whatever its name."""
    return frozenset(chain for chain in chains if chain.hook < 0 and key_of(chain.name) is not None)


def read(
    chains: Iterable[ChainSpec], rules: Iterable[RuleSpec], verdicts: Iterable[tuple[int, str, str]]
) -> dict[RulesKey, RulesSpec]:
    """Build the observed workload chains from the table's chains, rules and verdict map.

    `verdicts` holds the classid, target chain and comment of each verdict map element. An element whose classid has no
    chain of the expected name yields a spec without rules.
    """
    rules_by_chain: dict[str, list[RuleSpec]] = {chain_spec.name: [] for chain_spec in chains}
    for rule in rules:
        if rule.chain in rules_by_chain:
            rules_by_chain[rule.chain].append(rule)
    owners: dict[RulesKey, str] = {}
    for source, chain, comment in verdicts:
        direction = next(
            (
                candidate
                for candidate in Direction
                if handles.KINDS[candidate].major == handles.major_of(source)
            ),
            None,
        )
        if direction is not None:
            mapped = RulesKey(direction, handles.minor_of(source))
            owners[mapped] = comment if chain == chain_name(mapped) else f"{_WRONG_TARGET} {chain}"
    keys = [key for name in rules_by_chain if (key := key_of(name)) is not None]
    return {
        key: _observed_chain(owners.get(key, ""), rules_by_chain.get(chain_name(key), ()))
        for key in dict.fromkeys([*keys, *owners])
    }


def _observed_chain(owner: str, rules: Sequence[RuleSpec]) -> RulesSpec:
    sets = dict.fromkeys((SetKey(name) for rule in rules for name in rule.sets), SetSpec())
    return RulesSpec(owner=owner, comments=tuple(rule.comment for rule in rules), sets=sets)


def classes(spec: RulesSpec) -> Sequence[tuple[int, int]]:
    """Return the rule index and minor of each nft rule that sets a class."""
    return _classes(spec.comments)


@lru_cache(maxsize=4096)
def _classes(comments: tuple[str, ...]) -> tuple[tuple[int, int], ...]:
    parsed = filter(None, map(_COMMENT.fullmatch, comments))
    return tuple((int(match[1]), minor) for match in parsed if (minor := int(match[2], 16)))


@lru_cache(maxsize=8192)
def has_other_rule(spec: RulesSpec, direction: Direction, item: int, rule: Rule) -> bool:
    """Check whether a chain selects the class of rule index `item` with anything other than `rule`."""
    return any(
        match[0] not in {_comment(item, minor, line) for line in _lines(rule, direction, minor)}
        for match in map(_COMMENT.fullmatch, spec.comments)
        if match and int(match[1]) == item and (minor := int(match[2], 16))
    )


def selects_drop_leaf(spec: Spec | None) -> bool:
    """Check whether an object is a chain that selects the drop leaf, for a packet rate or a limit's policer."""
    return isinstance(spec, RulesSpec) and any(comment.startswith(_DROPPING) for comment in spec.comments)


def can_match(rule: Rule, direction: Direction) -> bool:
    """Check whether any packet can satisfy all matches; none can if they require both IP versions."""
    return bool(_lines(rule, direction, 0))


def is_foreign(comment: str) -> bool:
    """Check whether a comment belongs to a rule that netqos did not write."""
    return not comment.startswith("netqos ")


def rules_spec(
    direction: Direction,
    owner: str,
    items: Sequence[tuple[Rule, int]],
    *,
    is_addressed: bool,
    packet_rate: Line | None = None,
    policers: Policers | None = None,
) -> RulesSpec:
    """Build a workload's chain from its rules in order, each paired with its class's minor (0 for none).

    A workload that `is_addressed` never sends from a node address. Such a packet in its class is the outer packet
    of a tunnel and is skipped, because the rules already saw the inner packet. A rule returns from the chain, so the
    `policers` stand before each rule, and again at the end for the packets that match no rule.
    """
    comments = []
    lines = list[Line]()
    if direction is Direction.TX and is_addressed:
        comments.append("netqos 1 outer")
        lines.append(Line(_SKIP_OUTER))

    def add_dropping(dropping: Iterable[Line]) -> None:
        for line in dropping:
            comments.append(f"{_DROPPING} {_digest(line.text)}")
            lines.append(line)

    add_dropping([] if packet_rate is None else [packet_rate])
    add_dropping([] if policers is None else policers.watching_lines())
    for number, (rule, minor) in enumerate(items):
        maximum = Limit(minor, rule.maximum_bps) if minor and rule.maximum_bps else None
        for (_version, match), line in zip(
            _matches(rule, direction), _lines(rule, direction, minor), strict=True
        ):
            add_dropping([] if policers is None else policers.lines(match, maximum))
            comments.append(_comment(number, minor, line))
            lines.append(line)
    add_dropping([] if policers is None else policers.lines(Line("")))
    return RulesSpec(
        owner=_safe_owner(owner),
        comments=tuple(comments),
        texts=tuple(line.text for line in lines),
        sets={key: spec for line in lines for key, spec in line.sets},
    )


def without_fib(spec: RulesSpec) -> RulesSpec:
    """Translate a chain for a kernel without `fib`."""
    rules = [new for old in zip(spec.comments, spec.texts, strict=True) for new in table.without_fib(*old)]
    return replace(
        spec, comments=tuple(comment for comment, _ in rules), texts=tuple(text for _, text in rules)
    )


def netdev_texts(spec: RulesSpec) -> list[str]:
    """Translate a chain's rules for the netdev family, which has no `meta nfproto` and needs no check for tunnels."""
    return [
        text.replace("meta nfproto ipv4", "meta protocol ip").replace(
            "meta nfproto ipv6", "meta protocol ip6"
        )
        for text in spec.texts
        if text != _SKIP_OUTER
    ]


def sets_of(chains: Iterable[Spec]) -> dict[Key, Spec]:
    """Return all sets that the chains reference."""
    return {key: spec for chain in chains if isinstance(chain, RulesSpec) for key, spec in chain.sets.items()}


def change_text(key: RulesKey, before: RulesSpec | None, after: RulesSpec | None) -> str:
    """Return the nft commands that change a chain and its verdict map element from `before` to `after`."""
    chain = chain_name(key)
    target = handles.text(handles.KINDS[key.direction].class_id(key.minor))
    lines = [f"add chain inet {TABLE} {chain}", f"flush chain inet {TABLE} {chain}"]
    is_mapped = before is not None and before.owner != ""
    if after is None or (is_mapped and before is not None and before.owner != after.owner):
        lines += [f"delete element inet {TABLE} {RULES_MAP} {{ {target} }}"] if is_mapped else []
        is_mapped = False
    if after is None:
        return "\n".join([*lines, f"delete chain inet {TABLE} {chain}", ""])
    lines += [
        f'add rule inet {TABLE} {chain} {text} comment "{comment}"'
        for comment, text in zip(after.comments, after.texts, strict=True)
    ]
    if not is_mapped:
        element = f'{target} comment "{after.owner}" : jump {chain}'
        lines.append(f"add element inet {TABLE} {RULES_MAP} {{ {element} }}")
    return "\n".join([*lines, ""])


def _comment(item: int, minor: int, line: Line) -> str:
    return f"netqos 1 {item} {minor:x} {_digest(line.text)}"


def _safe_owner(owner: str) -> str:
    """Hash an owner name that is not safe to embed in an nft command."""
    return owner if _SAFE_OWNER.fullmatch(owner) else "sha256:" + hashlib.sha256(owner.encode()).hexdigest()


@lru_cache(maxsize=8192)
def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


@lru_cache(maxsize=8192)
def _lines(rule: Rule, direction: Direction, minor: int) -> tuple[Line, ...]:
    """Return the nft rules for one workload rule; matching addresses or setting DSCP needs one per IP version."""
    verdict = "return"
    if minor:
        verdict = f"meta priority set {handles.text(handles.KINDS[direction].class_id(minor))} return"
    rule_lines: list[Line] = []
    for version, match in _matches(rule, direction):
        mark = f"{matches.ip(version)} dscp set {rule.dscp} " if version and rule.dscp is not None else ""
        rule_lines.append(match.with_statements(mark + verdict))
    return tuple(rule_lines)


@lru_cache(maxsize=8192)
def _matches(rule: Rule, direction: Direction) -> tuple[tuple[int, Line], ...]:
    """Return the alternative matches of a workload rule, each with its IP version (0 for any)."""
    return tuple(
        (version, match)
        for version in matches.versions(rule)
        for match in matches.lines(rule, direction, version)
    )
