"""Read policy values from untrusted JSON-like trees.

Any value may be missing, null or of the wrong type. Errors are recorded as issues and never raised.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from netqos.model.inputs import NO_LIMITS, Amount, LevelPolicy, Percent
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.texts import format_value
from netqos.parsing.issues import Code, Issues, Path

T = TypeVar("T")
Tree = Mapping[str, object]

FULL = Percent(100)
BOOLEANS = {"yes": True, "on": True, "true": True, "no": False, "off": False, "false": False}
_BOOLEAN_SUGGESTIONS: Mapping[object, str] = {
    **{word: str(value).lower() for word, value in BOOLEANS.items()},
    0: "false",
    1: "true",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ParsedPolicy:
    """A policy as parsed from one format. See `NodePolicy` for the fields; `levels` omits unmentioned levels."""

    enabled: bool | None = None
    total: PerDirection[int | None] = NO_LIMITS
    levels: Mapping[Level, LevelPolicy] = field(default_factory=dict)
    invalid: frozenset[Level] = frozenset()
    invalid_total: frozenset[Direction] = frozenset()


def section(tree: Tree, key: str, path: Path, issues: Issues) -> Tree:
    """Return the map under `key`, or an empty one if it is unset. Another type also records an issue."""
    value = tree.get(key)
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        issues.add(
            Code.POLICY,
            (*path, key),
            f"{format_value(value)} is not a map; allowed: a map",
            hint="write a map, or omit the key",
        )
        return {}
    return value


def flag(tree: Tree, key: str, path: Path, issues: Issues) -> bool | None:
    """Return the boolean under `key`, or None if it is unset. Another type also records an issue."""
    value = tree.get(key)
    if value is None or isinstance(value, bool):
        return value
    issues.add(
        Code.POLICY, (*path, key), f"{format_value(value)}; allowed: true, false", hint=boolean_hint(value)
    )
    return None


def boolean_hint(value: object) -> str:
    """Return the hint for a value that should have been a boolean."""
    word = value.lower() if isinstance(value, str) else value
    suggestion = _BOOLEAN_SUGGESTIONS.get(word) if isinstance(word, (str, int)) else None
    if suggestion is None:
        return "write true or false"
    return f"write {suggestion}, without quotes" if word == suggestion else f"write {suggestion}"


def optional(
    tree: Tree,
    key: str,
    path: Path,
    issues: Issues,
    *,
    parse: Callable[[object], T],
    code: Code = Code.POLICY,
) -> T | None:
    """Parse the value under `key`. Return None if it is missing, null or empty, or invalid (with an issue)."""
    value = tree.get(key)
    if value is None or value == "":
        return None
    return issues.attempt(code, (*path, key), parse, value)


def level_amounts(
    values: Tree,
    path: Path,
    issues: Issues,
    *,
    guarantee_keys: PerDirection[str],
    ceiling_keys: PerDirection[str],
    parse: Callable[[object], Amount],
) -> LevelPolicy:
    """Parse the four amounts of a level one by one, and mark those that cannot be parsed."""

    def both(keys: PerDirection[str]) -> tuple[PerDirection[Amount | None], frozenset[Direction]]:
        amounts = keys.map(lambda key: optional(values, key, path, issues, parse=parse))
        given = (direction for direction in Direction if values.get(keys[direction]) not in (None, ""))
        return amounts, frozenset(direction for direction in given if amounts[direction] is None)

    guarantees, unparsed_guarantee = both(guarantee_keys)
    ceilings, unparsed_ceiling = both(ceiling_keys)
    return LevelPolicy(
        guarantee=guarantees,
        ceiling=ceilings.map(ceiling),
        unparsed_guarantee=unparsed_guarantee,
        unparsed_ceiling=unparsed_ceiling,
    )


def ceiling(amount: Amount | None) -> Amount | None:
    """Replace a ceiling of 0, which means unlimited, with 100 percent."""
    is_none = amount is not None and (amount == 0 or amount == Percent(0))
    return FULL if is_none else amount
