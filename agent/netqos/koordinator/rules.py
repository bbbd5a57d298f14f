"""Parse the rules in `koordinator.sh/qos-config` or a workload's `rules`, and serialise them for the pods file.

One invalid item rejects its whole direction, because skipping it would pass its traffic to later items. The whole-pod
limit (an item with `bandwidth_max` that only matches `ip` without `expr`) is extracted first: it is not a rule,
shadows none, and is validated separately. Namespace permissions are checked in `netqos.engine.pods`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from netqos.koordinator.rule_items import MAX_MATCH_ENTRIES, Item, Located, parse_match, read_item
from netqos.model.levels import Direction, PerDirection
from netqos.model.quantities import bytes_per_s, parse_limit
from netqos.model.rules import IpMatch, Match, PortMatch, Rule
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code, Issue, Issues, Path, check_keys
from netqos.parsing.network import parse_dscp, parse_level

MAX_ITEMS = 16

T = TypeVar("T")


def normal_form(
    rules: PerDirection[tuple[Rule, ...]], limits_bps: PerDirection[int | None]
) -> dict[str, list[dict[str, object]]]:
    """Serialise rules and limits as the pods file's `qos-config`, with both directions and ingress first.

    Keys follow Koordinator's proposal of 2023-12-08, and bandwidths are integer bytes per second. A whole-pod limit
    comes last, so that it does not shadow the rules; a limit of None or 0 is omitted.
    """
    form: dict[str, list[dict[str, object]]] = {}
    for direction in (Direction.RX, Direction.TX):
        items = [_item(rule) for rule in rules[direction]]
        limit_bps = limits_bps[direction]
        if limit_bps:
            items.append(_item(Rule(matches=(IpMatch(),), maximum_bps=limit_bps)))
        form[direction.pod_word] = items
    return form


def _item(rule: Rule) -> dict[str, object]:
    return {"matchs": [_match(match) for match in rule.matches], "actions": _actions(rule)}


def _match(match: Match) -> dict[str, object]:
    if isinstance(match, PortMatch):
        form: dict[str, object] = {"type": "port", "expr": match.expression or _ports(match)}
        return form if match.protocol is None else {**form, "proto": match.protocol.value}
    return {"type": "ip", "expr": ",".join(match.networks)} if match.networks else {"type": "ip"}


def _ports(match: PortMatch) -> str:
    return ",".join(
        str(port_range.low) if port_range.low == port_range.high else f"{port_range.low}-{port_range.high}"
        for port_range in match.ranges
    )


def _actions(rule: Rule) -> list[dict[str, object]]:
    values: dict[str, object] = {}
    if rule.level is not None:
        values["qos-class"] = rule.level.name.lower()
    if rule.dscp is not None:
        values["dscp"] = rule.dscp
    if rule.minimum_bps is not None:
        values["bandwidth_min"] = bytes_per_s(rule.minimum_bps)
    if rule.maximum_bps is not None:
        values["bandwidth_max"] = bytes_per_s(rule.maximum_bps)
    return [{"action": name, "value": value} for name, value in values.items()]


@dataclass(frozen=True, slots=True, kw_only=True)
class WholePodLimit:
    """A pod limit written as an item. `bps` is 0 for unlimited, or None if rejected, with the reason in `issue`."""

    bps: int | None
    text: str
    issue: Issue | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ParsedRules:
    """The rules and whole-pod limits of both directions. `rules` is None for a rejected direction.

    `amounts` holds the minimums and maximums of the rules as they were written.
    """

    rules: PerDirection[tuple[Rule, ...] | None]
    limits: PerDirection[WholePodLimit | None]
    issues: tuple[Issue, ...] = ()
    amounts: tuple[Located, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class _ParsedItems:
    rules: tuple[Rule, ...] | None = ()
    limit: WholePodLimit | None = None
    issues: tuple[Issue, ...] = field(default=())
    amounts: tuple[Located, ...] = ()


def parse_rules(tree: object) -> ParsedRules:
    """Parse a decoded `{"ingress": [...], "egress": [...]}`. A missing or null direction has no rules."""
    issues = Issues()
    if not isinstance(tree, Mapping):
        issues.add(
            Code.RULES,
            (),
            f"{format_value(tree)} is not a set of rules; allowed: an object with ingress and egress",
        )
        return _both(_ParsedItems(rules=None), _ParsedItems(rules=None), issues)
    check_keys(tree, ("ingress", "egress"), (), issues)
    tx = _parse_items(tree.get("egress"), ("egress",))
    rx = _parse_items(tree.get("ingress"), ("ingress",))
    return _both(tx, rx, issues)


def _both(tx: _ParsedItems, rx: _ParsedItems, issues: Issues) -> ParsedRules:
    return ParsedRules(
        rules=PerDirection(tx=tx.rules, rx=rx.rules),
        limits=PerDirection(tx=tx.limit, rx=rx.limit),
        issues=(*issues.collected(), *rx.issues, *tx.issues),
        amounts=(*rx.amounts, *tx.amounts),
    )


def _parse_items(trees: object, path: Path) -> _ParsedItems:
    errors = Issues()
    notes = Issues()
    rules: list[Rule] = []
    amounts: list[Located] = []
    limit: WholePodLimit | None = None
    for index, tree in enumerate(_items(trees, path, errors)):
        item_issues = Issues()
        item = read_item(tree, (*path, index), item_issues)
        if item.is_whole_pod_limit:
            limit = _whole_pod_limit(item, item_issues, before=limit)
            notes.extend(item_issues)
        else:
            rules.append(_rule(item, item_issues))
            amounts += (action for name, action in item.actions.items() if name.startswith("bandwidth_"))
            errors.extend(item_issues)
    return _ParsedItems(
        rules=None if errors else tuple(rules),
        limit=limit,
        issues=(*errors.collected(), *notes.collected()),
        amounts=tuple(amounts),
    )


def _items(trees: object, path: Path, issues: Issues) -> list[object]:
    if trees is None:
        return []
    if not isinstance(trees, list):
        issues.add(Code.RULES, path, f"{format_value(trees)} is not a list; allowed: a list of items")
        return []
    if len(trees) > MAX_ITEMS:
        issues.add(
            Code.RULES, path, f"{len(trees)} items; allowed: {MAX_ITEMS}", hint="merge or remove items"
        )
        return []
    return trees


def _whole_pod_limit(item: Item, issues: Issues, *, before: WholePodLimit | None) -> WholePodLimit:
    """Parse a whole-pod limit. If there is an earlier one (`before`), keep that."""
    if before is not None:
        issues.add(
            Code.RULES, item.path, "a second whole-pod limit; the first one is used", hint="remove one"
        )
        return before
    others = [name for name in item.actions if name != "bandwidth_max"]
    if others:
        issues.add(
            Code.NOT_ENFORCED,
            item.path,
            f"{join_alternatives(others)} beside a whole-pod limit is not used; allowed there: bandwidth_max alone",
            hint="put the other actions into a separate item",
        )
    own = Issues()
    maximum = item.actions["bandwidth_max"]
    bps = own.attempt(Code.LIMIT, maximum.path, parse_limit, maximum.value)
    issues.extend(own)
    text = maximum.value if isinstance(maximum.value, str) else format_value(maximum.value)
    return WholePodLimit(bps=bps, text=text, issue=next(iter(own.collected()), None))


def _rule(item: Item, issues: Issues) -> Rule:
    """Build an item's rule. Invalid parts are omitted and recorded as issues."""
    if item.parts > MAX_MATCH_ENTRIES:
        issues.add(
            Code.RULES,
            item.path,
            f"{item.parts} addresses and ports; allowed: {MAX_MATCH_ENTRIES}",
            hint="use networks",
        )
        return Rule(matches=())
    matches = [parse_match(match, issues) for match in item.matches]
    minimum_bps = _action_value(item, "bandwidth_min", parse_limit, issues) or None
    maximum_bps = _action_value(item, "bandwidth_max", parse_limit, issues) or None
    if minimum_bps and maximum_bps and minimum_bps > maximum_bps:
        issues.add(Code.RULES, item.path, "bandwidth_min is over bandwidth_max", hint="lower the minimum")
    return Rule(
        matches=tuple(dict.fromkeys(match for match in matches if match is not None)),
        level=_action_value(item, "qos-class", parse_level, issues),
        dscp=_action_value(item, "dscp", parse_dscp, issues),
        minimum_bps=minimum_bps,
        maximum_bps=maximum_bps,
    )


def _action_value(item: Item, name: str, parse: Callable[[object], T], issues: Issues) -> T | None:
    action: Located | None = item.actions.get(name)
    return None if action is None else issues.attempt(Code.RULES, action.path, parse, action.value)
