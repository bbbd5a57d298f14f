"""Parse the structure of one rule item. `netqos.koordinator.rules` interprets its actions.

An item is `{"matchs": [...], "actions": [...]}`, and an action is `{"action": NAME, "value": ...}`, as in
Koordinator's proposal. `matches` and `type` are accepted for `matchs` and `action`. An action with a null or empty
value is ignored, as in the proposal's own example.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from netqos.model.rules import IpMatch, Match, PortMatch
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import MAX_UNKNOWN_KEYS, Code, Issues, Path, check_keys
from netqos.parsing.network import PORT_FORMS, count_parts, parse_networks, parse_ports, parse_protocol

ACTIONS = ("qos-class", "dscp", "bandwidth_min", "bandwidth_max")
MAX_MATCH_ENTRIES = 64
"""The most addresses and ports in one item, and so the longest list in it."""
_MATCH_KEYS = ("type", "expr", "proto")


@dataclass(frozen=True, slots=True, kw_only=True)
class Located:
    """A value and its path."""

    path: Path
    value: object


@dataclass(frozen=True, slots=True, kw_only=True)
class LocatedMap:
    """A map and its path."""

    path: Path
    value: Mapping[str, object]


@dataclass(frozen=True, slots=True, kw_only=True)
class Item:
    """An item's unparsed matches, and its non-empty actions by name."""

    path: Path
    matches: tuple[LocatedMap, ...] = ()
    actions: Mapping[str, Located] = field(default_factory=dict)

    @property
    def is_whole_pod_limit(self) -> bool:
        """Whether it has `bandwidth_max` and its only match is `ip` without an expression."""
        only = self.matches[0].value if len(self.matches) == 1 else {}
        is_everything = only.get("type") == "ip" and _is_empty(only.get("expr"))
        return is_everything and "bandwidth_max" in self.actions

    @property
    def parts(self) -> int:
        """The number of addresses and ports that it lists."""
        return sum(count_parts(match.value.get("expr")) for match in self.matches)


def read_item(tree: object, path: Path, issues: Issues) -> Item:
    """Read an item. Malformed parts are omitted and recorded as issues."""
    if not isinstance(tree, Mapping):
        issues.add(
            Code.RULES,
            path,
            f"{format_value(tree)} is not an item; allowed: an object with matchs and actions",
        )
        return Item(path=path)
    check_keys(tree, ("matchs", "matches", "actions"), path, issues)
    spelling = "matches" if "matches" in tree else "matchs"
    if {"matchs", "matches"} <= tree.keys():
        issues.add(
            Code.RULES, path, "matchs and matches in one item; allowed: one of them", hint="merge them"
        )
    matches = _maps(tree.get(spelling), (*path, spelling), _MATCH_KEYS, issues)
    actions = _maps(tree.get("actions"), (*path, "actions"), ("action", "type", "value"), issues)
    return Item(path=path, matches=tuple(matches), actions=_by_name(actions, issues))


def parse_match(match: LocatedMap, issues: Issues) -> Match | None:
    """Parse a match, or record an issue and return None."""
    match match.value.get("type"):
        case "ip":
            return _ip_match(match, issues)
        case "port":
            return _port_match(match, issues)
        case other:
            issues.add(
                Code.RULES,
                match.path,
                f"match type {format_value(other)}; allowed: ip, port",
                hint="set type",
            )
            return None


def _ip_match(match: LocatedMap, issues: Issues) -> Match | None:
    if "proto" in match.value:
        issues.add(
            Code.RULES,
            match.path,
            "proto in an ip match; allowed: in a port match",
            hint="move proto to a port match",
        )
    expression = match.value.get("expr")
    if _is_empty(expression):
        return IpMatch()
    networks = issues.attempt(Code.RULES, (*match.path, "expr"), parse_networks, expression)
    return None if networks is None else IpMatch(networks=networks)


def _port_match(match: LocatedMap, issues: Issues) -> Match | None:
    expression = match.value.get("expr")
    protocol = match.value.get("proto")
    if _is_empty(expression):
        issues.add(
            Code.RULES, match.path, f"a port match without expr; allowed: {PORT_FORMS}", hint="add expr"
        )
        return None
    ranges = issues.attempt(Code.RULES, (*match.path, "expr"), parse_ports, expression)
    parsed_protocol = (
        None
        if _is_empty(protocol)
        else issues.attempt(Code.RULES, (*match.path, "proto"), parse_protocol, protocol)
    )
    return (
        None
        if ranges is None
        else PortMatch(ranges=ranges, protocol=parsed_protocol, expression=str(expression).strip())
    )


def _maps(trees: object, path: Path, keys: tuple[str, ...], issues: Issues) -> list[LocatedMap]:
    """Return the maps in a list. An empty or overlong list, or an entry of another type, is an issue."""
    if not isinstance(trees, list) or not trees:
        issues.add(
            Code.RULES,
            path,
            f"{_describe_non_list(trees)}; allowed: a list of at least one object",
            hint="add one",
        )
        return []
    if len(trees) > MAX_MATCH_ENTRIES:
        message = f"{len(trees)} entries; allowed: {MAX_MATCH_ENTRIES}"
        issues.add(Code.RULES, path, message, hint="merge or remove entries")
        return []
    located_maps = []
    for index, tree in enumerate(trees):
        if isinstance(tree, Mapping):
            # Each unknown key costs a similarity search, and further issues would not change the item's result.
            if len(issues) < MAX_UNKNOWN_KEYS:
                check_keys(tree, keys, (*path, index), issues)
            located_maps.append(LocatedMap(path=(*path, index), value=tree))
        else:
            issues.add(
                Code.RULES,
                (*path, index),
                f"{format_value(tree)}; allowed: an object with {join_alternatives(keys)}",
            )
    return located_maps


def _by_name(actions: list[LocatedMap], issues: Issues) -> dict[str, Located]:
    values_by_name: dict[str, Located] = {}
    for action in actions:
        name = action.value.get("action", action.value.get("type"))
        if not isinstance(name, str) or name not in ACTIONS:
            issues.add(
                Code.RULES,
                action.path,
                f"action {format_value(name)}; allowed: {join_alternatives(ACTIONS)}",
                hint="correct it",
            )
        elif name in values_by_name:
            issues.add(
                Code.RULES, action.path, f"a second {name} in one item; allowed: one", hint="remove one"
            )
        elif not _is_empty(action.value.get("value")):
            values_by_name[name] = Located(path=(*action.path, "value"), value=action.value["value"])
    return values_by_name


def _is_empty(value: object) -> bool:
    return value is None or value == ""


def _describe_non_list(trees: object) -> str:
    return "missing" if trees is None else "an empty list" if trees == [] else format_value(trees)
