"""Parse the two policy formats of a NodeSLO. In both, a string is a quantity in bits per second.

Upstream Koordinator uses `resourceQOSStrategy` and `systemStrategy`. Requests are guarantees, limits are ceilings,
and an integer is a percentage of the total. Keys of other Koordinator features are ignored.

Koordinator's early proposal uses `networkQOSStrategy`. A level's `tx` and `rx` are ceilings, `txMin` and `rxMin` are
guarantees, and `hw` is the total. An integer is Mbit/s.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace

from netqos.errors import Rejected
from netqos.model.inputs import Amount, LevelPolicy, Percent
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.quantities import parse_bandwidth, parse_limit, parse_total
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code, Issues, Path, check_keys
from netqos.parsing.trees import ParsedPolicy, Tree, flag, level_amounts, optional, section

MEGABIT = 1_000_000
LEVEL_KEYS = ("tx", "rx", "txMin", "rxMin")
PROPOSAL_GUARANTEE_KEYS = PerDirection(tx="txMin", rx="rxMin")
PROPOSAL_CEILING_KEYS = PerDirection(tx="tx", rx="rx")

_UNDER_1K = re.compile(r"[1-9][0-9]{0,2}")

AMOUNT_KEYS = ("ingressRequest", "ingressLimit", "egressRequest", "egressLimit")
KEYS = ("enable", *AMOUNT_KEYS)
# The classes that can configure each level; the first one present is used.
CLASSES = {Level.L0: ("systemClass",), Level.L1: ("lsClass", "lsrClass"), Level.L2: ("beClass",)}
# The backend's entry point for each value of `netQOSPolicy`.
BACKENDS = {"tc": "tc", "terway-qos": "terway"}
GUARANTEE_KEYS = PerDirection(tx="egressRequest", rx="ingressRequest")
CEILING_KEYS = PerDirection(tx="egressLimit", rx="ingressLimit")

_QUOTED_PERCENT = re.compile(r"\s*([0-9]{1,3}(?:\.[0-9]{1,6})?)\s*(%?)\s*")


def parse_proposal(spec: Tree, path: Path, issues: Issues) -> ParsedPolicy:
    """Parse `networkQOSStrategy`. Unknown keys are reported and do not invalidate their siblings."""
    before = issues.refusals
    strategy = section(spec, "networkQOSStrategy", path, issues)
    path = (*path, "networkQOSStrategy")
    limits = section(strategy, "nodeBandwidthLimit", path, issues)
    is_unreadable = issues.refusals > before
    enabled = flag(strategy, "enable", path, issues)
    if is_unreadable:
        return ParsedPolicy(enabled=enabled, invalid=frozenset(Level), invalid_total=frozenset(Direction))
    unparsed_enable = issues.refusals > before
    inner = (*path, "nodeBandwidthLimit")
    check_keys(strategy, ("enable", "nodeBandwidthLimit"), path, issues)
    check_keys(limits, ("hw", *(level.name.lower() for level in Level)), inner, issues)
    levels: dict[Level, LevelPolicy] = {}
    invalid: set[Level] = set()
    for level in Level:
        amounts = _parse_proposal_level(limits, level, inner, issues)
        if amounts is None:
            invalid.add(level)
        else:
            levels[level] = replace(amounts, enabled=enabled, unparsed_enable=unparsed_enable)
    total = _parse_proposal_total(limits, inner, issues)
    return replace(total, enabled=enabled, levels=levels, invalid=frozenset(invalid))


def _parse_proposal_level(limits: Tree, level: Level, path: Path, issues: Issues) -> LevelPolicy | None:
    """Parse the amounts of one level; None if its value is not a map."""
    name = level.name.lower()
    before = issues.refusals
    values = section(limits, name, path, issues)
    if issues.refusals > before:
        return None
    path = (*path, name)
    parse = _in_megabits(parse_limit)
    check_keys(values, LEVEL_KEYS, path, issues)
    return level_amounts(
        values,
        path,
        issues,
        guarantee_keys=PROPOSAL_GUARANTEE_KEYS,
        ceiling_keys=PROPOSAL_CEILING_KEYS,
        parse=parse,
    )


def _parse_proposal_total(limits: Tree, path: Path, issues: Issues) -> ParsedPolicy:
    before = issues.refusals
    values = section(limits, "hw", path, issues)
    is_unreadable = issues.refusals > before
    path = (*path, "hw")
    check_keys(values, ("tx", "rx"), path, issues)
    totals: dict[Direction, int | None] = {}
    invalid = set(Direction) if is_unreadable else set()
    for direction in Direction:
        before = issues.refusals
        parse = _in_megabits(lambda value: parse_bandwidth(value, is_total=True))
        totals[direction] = optional(values, direction.value, path, issues, parse=parse, code=Code.TOTAL)
        if issues.refusals > before:
            invalid.add(direction)
    total = PerDirection(tx=totals[Direction.TX], rx=totals[Direction.RX])
    return ParsedPolicy(total=total, invalid_total=frozenset(invalid))


def _in_megabits(parse: Callable[[object], int]) -> Callable[[object], int]:
    def parse_either(value: object) -> int:
        if isinstance(value, str) and _UNDER_1K.fullmatch(value):
            raise Rejected(
                f"{format_value(value)} is a string, which is read as a quantity in bits per second; "
                f"write {value}: a whole number is Mbit/s here",
                hint="write the number without quotes or leading zeros",
            )
        is_number = isinstance(value, int) and not isinstance(value, bool)
        return parse(value * MEGABIT if is_number else value)  # type: ignore[operator] # it is an int there

    return parse_either


@dataclass(frozen=True, slots=True, kw_only=True)
class _Class:
    """A class's `networkQOS`. `policy` is None if it is absent; `is_invalid` is set if it is not a map."""

    policy: LevelPolicy | None = None
    is_invalid: bool = False


def has_upstream(spec: Tree) -> bool:
    """Check whether any class has a `networkQOS`."""
    ignored = Issues()
    strategy = section(spec, "resourceQOSStrategy", (), ignored)
    classes = [section(strategy, name, (), ignored) for names in CLASSES.values() for name in names]
    return any(qos_class.get("networkQOS") is not None for qos_class in classes)


def parse_upstream(spec: Tree, path: Path, issues: Issues) -> ParsedPolicy:
    """Parse the levels in `resourceQOSStrategy`. Unknown keys are reported and do not invalidate their siblings."""
    before = len(issues)
    strategy = section(spec, "resourceQOSStrategy", path, issues)
    if len(issues) > before:
        return ParsedPolicy(invalid=frozenset(Level))
    path = (*path, "resourceQOSStrategy")
    classes = {level: _parse_upstream_level(strategy, level, path, issues) for level in Level}
    levels = {
        level: parsed_class.policy
        for level, parsed_class in classes.items()
        if parsed_class.policy is not None
    }
    invalid = frozenset(level for level, parsed_class in classes.items() if parsed_class.is_invalid)
    switches = {policy.enabled for policy in levels.values()}
    is_certain = not invalid and not any(policy.unparsed_enable for policy in levels.values())
    return ParsedPolicy(enabled=_is_enabled(switches, is_certain=is_certain), levels=levels, invalid=invalid)


def parse_upstream_total(spec: Tree, path: Path, issues: Issues) -> ParsedPolicy:
    """Parse `systemStrategy.totalNetworkBandwidth`, which sets both directions.

    Go serialises an unset quantity as "0", so that counts as absent.
    """
    before = len(issues)
    strategy = section(spec, "systemStrategy", path, issues)
    path = (*path, "systemStrategy")
    total = optional(strategy, "totalNetworkBandwidth", path, issues, parse=parse_total, code=Code.TOTAL)
    invalid = frozenset(Direction) if len(issues) > before else frozenset()
    return ParsedPolicy(total=PerDirection(tx=total, rx=total), invalid_total=invalid)


def parse_backend(spec: Tree, path: Path, issues: Issues) -> tuple[str, ...] | None:
    """Return the backend selected by `policies.netQOSPolicy`, or None."""
    strategy = section(spec, "resourceQOSStrategy", path, Issues())
    path = (*path, "resourceQOSStrategy")
    policies = section(strategy, "policies", path, issues)
    path = (*path, "policies")
    return optional(policies, "netQOSPolicy", path, issues, parse=_parse_policy, code=Code.BACKEND)


def parse_class_amount(value: object) -> Amount:
    """Parse an integer from 0 to 100 as a percentage, and a string as a quantity."""
    if not isinstance(value, int) or isinstance(value, bool):
        _reject_quoted_percent(value)
        return parse_limit(value)
    if not 0 <= value <= 100:
        raise Rejected(
            f"{format_value(value)} is not a percentage; allowed: a whole number 0 "
            "to 100 for a percentage of the total, "
            'or a string such as "10M" in bits per second',
            hint="put quotes around a quantity",
        )
    return Percent(value)


def _reject_quoted_percent(value: object) -> None:
    """Reject `50%` and `"50"` with the spelling that Koordinator takes. `"0"` is a valid quantity."""
    match = _QUOTED_PERCENT.fullmatch(value) if isinstance(value, str) else None
    if match is None or float(match[1]) > 100 or (float(match[1]) == 0 and not match[2]):
        return
    raise Rejected(
        f"{format_value(value)} is a string, which is read as a quantity in bits per second; "
        f"write {round(float(match[1]))}: a whole number is a percentage here",
        hint="remove the percent sign" if match[2] else "write the number without quotes or leading zeros",
    )


def _is_enabled(switches: set[bool | None], *, is_certain: bool) -> bool | None:
    """Return True if any class is enabled, False if one is disabled and all could be parsed, and otherwise None."""
    if True in switches:
        return True
    return False if False in switches and is_certain else None


def _parse_upstream_level(strategy: Tree, level: Level, path: Path, issues: Issues) -> _Class:
    before = issues.refusals
    for name in CLASSES[level]:
        holder = section(strategy, name, path, issues)
        values = section(holder, "networkQOS", (*path, name), issues)
        if issues.refusals > before:
            return _Class(is_invalid=True)
        if holder.get("networkQOS") is not None:
            return _Class(policy=parse_class(values, (*path, name, "networkQOS"), issues))
    return _Class()


def parse_class(values: Tree, path: Path, issues: Issues) -> LevelPolicy:
    """Parse the `networkQOS` map of one class."""
    check_keys(values, KEYS, path, issues)
    enabled = flag(values, "enable", path, issues)
    if enabled is False:
        # Its amounts have no effect, so errors in them are not reported.
        return LevelPolicy(enabled=False)
    amounts = level_amounts(
        values,
        path,
        issues,
        guarantee_keys=GUARANTEE_KEYS,
        ceiling_keys=CEILING_KEYS,
        parse=parse_class_amount,
    )
    return replace(
        amounts, enabled=enabled, unparsed_enable=enabled is None and values.get("enable") is not None
    )


def _parse_policy(value: object) -> tuple[str, ...]:
    backend = BACKENDS.get(value) if isinstance(value, str) else None
    if backend is None:
        raise Rejected(
            f"{format_value(value)} is not a known policy; allowed: {join_alternatives(list(BACKENDS))}",
            hint="correct or remove it",
        )
    return (backend,)
