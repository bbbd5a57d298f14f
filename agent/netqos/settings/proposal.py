"""The shape of a node policy in the early proposal: `networkQOSStrategy` of a NodeSLO (contract 1.4).

`tx` and `rx` of a level are its ceiling, `txMin` and `rxMin` its guarantee, `hw` is the total. A whole number is
Mbit/s, as the speed of a NIC is given; a text is a quantity in bits per second.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace

from netqos.errors import Rejected
from netqos.model.inputs import LevelPolicy
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.quantities import parse_bandwidth, parse_limit
from netqos.model.texts import shown
from netqos.settings.issues import Code, Issues, Path, check_keys
from netqos.settings.trees import Shape, Tree, flag, level_amounts, optional, section

MEGABIT = 1_000_000
LEVEL_KEYS = ("tx", "rx", "txMin", "rxMin")
GUARANTEE_KEYS = PerDirection(tx="txMin", rx="rxMin")
CEILING_KEYS = PerDirection(tx="tx", rx="rx")

_UNDER_1K = re.compile(r"[1-9][0-9]{0,2}")


def parse_proposal(spec: Tree, path: Path, issues: Issues) -> Shape:
    """The levels and the total of a spec. Unknown keys are issues, and refuse nothing beside them."""
    before = issues.refusals
    strategy = section(spec, "networkQOSStrategy", path, issues)
    path = (*path, "networkQOSStrategy")
    limits = section(strategy, "nodeBandwidthLimit", path, issues)
    is_unreadable = issues.refusals > before
    enabled = flag(strategy, "enable", path, issues)
    if is_unreadable:
        return Shape(enabled=enabled, invalid=frozenset(Level), invalid_total=frozenset(Direction))
    unparsed_enable = issues.refusals > before
    inner = (*path, "nodeBandwidthLimit")
    check_keys(strategy, ("enable", "nodeBandwidthLimit"), path, issues)
    check_keys(limits, ("hw", *(level.name.lower() for level in Level)), inner, issues)
    levels: dict[Level, LevelPolicy] = {}
    invalid: set[Level] = set()
    for level in Level:
        amounts = _parse_level(limits, level, inner, issues)
        if amounts is None:
            invalid.add(level)
        else:
            levels[level] = replace(amounts, enabled=enabled, unparsed_enable=unparsed_enable)
    total = _parse_total(limits, inner, issues)
    return replace(total, enabled=enabled, levels=levels, invalid=frozenset(invalid))


def _parse_level(limits: Tree, level: Level, path: Path, issues: Issues) -> LevelPolicy | None:
    """Parse the amounts of one level; None if its value is not a map."""
    name, before = level.name.lower(), issues.refusals
    values = section(limits, name, path, issues)
    if issues.refusals > before:
        return None
    path, parse = (*path, name), _in_megabits(parse_limit)
    check_keys(values, LEVEL_KEYS, path, issues)
    return level_amounts(
        values, path, issues, guarantee_keys=GUARANTEE_KEYS, ceiling_keys=CEILING_KEYS, parse=parse
    )


def _parse_total(limits: Tree, path: Path, issues: Issues) -> Shape:
    before = issues.refusals
    values = section(limits, "hw", path, issues)
    is_unreadable = issues.refusals > before
    path = (*path, "hw")
    check_keys(values, ("tx", "rx"), path, issues)
    totals: dict[Direction, int | None] = {}
    invalid = set(Direction) if is_unreadable else set()
    for direction in Direction:
        before = issues.refusals
        parse = _in_megabits(parse_bandwidth)
        totals[direction] = optional(values, direction.value, path, issues, parse=parse, code=Code.TOTAL)
        if issues.refusals > before:
            invalid.add(direction)
    total = PerDirection(tx=totals[Direction.TX], rx=totals[Direction.RX])
    return Shape(total=total, invalid_total=frozenset(invalid))


def _in_megabits(parse: Callable[[object], int]) -> Callable[[object], int]:
    def parse_either(value: object) -> int:
        if isinstance(value, str) and _UNDER_1K.fullmatch(value):
            raise Rejected(
                f"{shown(value)} is a string, which is read as a quantity in bits per second; "
                f"write {value}: a whole number is Mbit/s here",
                hint="remove the quotes",
            )
        is_number = isinstance(value, int) and not isinstance(value, bool)
        return parse(value * MEGABIT if is_number else value)  # type: ignore[operator] # it is an int there

    return parse_either
