"""Enforce `policy.namespaces`: the levels, minimums, DSCP values and rule classes that a namespace may use."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import lru_cache

from netqos.model.health import Finding, warning
from netqos.model.inputs import NO_SHARED_LIMITS, NamespaceRule
from netqos.model.levels import Level
from netqos.model.rules import Rule
from netqos.model.texts import join_alternatives
from netqos.settings.values import DEFAULT_NAMESPACE, KOORDINATOR_NAMESPACE, Settings

NOT_ALLOWED = "not-allowed"
DSCP_FOR_ALL = ((0, 39),)
DSCP_FOR_SYSTEM = ((0, 63),)


@dataclass(frozen=True, slots=True, kw_only=True)
class Permissions:
    """The permissions of one namespace, or of one workload by its name."""

    place: str
    rule: NamespaceRule
    levels: frozenset[Level]

    def refuse_level(self, level: Level) -> str:
        """Return the reason why a level is forbidden, or an empty string if it is allowed."""
        if level in self.levels:
            return ""
        names = (
            join_alternatives([allowed.name.lower() for allowed in Level if allowed in self.levels]) or "none"
        )
        return f"{level.name.lower()} is not allowed in {self.place}; allowed: {names}"

    def may_mark(self, dscp: int) -> bool:
        """Check whether a DSCP value is allowed."""
        return any(low <= dscp <= high for low, high in self.rule.dscp)


@lru_cache(maxsize=1024)
def permissions_of(
    name: str,
    rules: tuple[NamespaceRule, ...] | None,
    system_namespaces: tuple[str, ...],
    own_namespace: str = DEFAULT_NAMESPACE,
    *,
    is_workload: bool = False,
) -> Permissions:
    """Return the permissions from the first rule that matches `name`, or the default.

    Unless that rule names the levels, L0 is only for the system namespaces, netqos's own and Koordinator's, and for
    workloads, which the node's owner configures. Without a rule, minimums and DSCP values of 40 and above are only for
    system namespaces. These and netqos's own namespace get a default level and shared limits only from a rule that
    spells out their name.
    """
    is_system = name in system_namespaces
    is_reserved = is_system or name == own_namespace
    dscp = DSCP_FOR_SYSTEM if is_system else DSCP_FOR_ALL
    matching = (rule for rule in rules or () if any(fnmatchcase(name, glob) for glob in rule.match))
    rule = next(matching, NamespaceRule(match=(name,), minimum=is_system, dscp=dscp))
    if is_reserved and name not in rule.match:
        rule = replace(rule, default_level=None, shared_limits=NO_SHARED_LIMITS)
    is_trusted = is_reserved or is_workload or name == KOORDINATOR_NAMESPACE
    levels = frozenset(Level) if is_trusted and rule.levels is None else rule.tenant_levels
    return Permissions(place=f"namespace {name}", rule=rule, levels=levels)


def permissions_in(settings: Settings, name: str, *, is_workload: bool = False) -> Permissions:
    """Return the permissions of a namespace or workload under these settings."""
    return permissions_of(
        name, settings.namespaces, settings.system_namespaces, settings.own_namespace, is_workload=is_workload
    )


def allowed_levels(settings: Settings, namespace: str) -> frozenset[Level]:
    """Return the levels that the pods of a namespace may choose."""
    return permissions_in(settings, namespace).levels


def allowed_rules(
    rules: tuple[Rule, ...], access: Permissions, *, subject: str, where: str
) -> tuple[tuple[Rule, ...], tuple[Finding, ...]]:
    """Remove forbidden actions from the rules, and drop a rule that has none left."""
    kept: list[Rule] = []
    findings: list[Finding] = []
    for place, rule in enumerate(rules):
        forbidden = dict(_forbidden_actions(rule, access))
        if not forbidden:
            kept.append(rule)
            continue
        findings += [_finding(subject, f"{where}[{place}]", reason) for reason in forbidden.values()]
        rest = replace(
            rule,
            level=None if "level" in forbidden else rule.level,
            dscp=None if "dscp" in forbidden else rule.dscp,
            minimum_bps=None if "minimum" in forbidden else rule.minimum_bps,
        )
        if (rest.level, rest.dscp, rest.minimum_bps, rest.maximum_bps) != (None, None, None, None):
            kept.append(rest)
    capped, excess = _within_class_cap(kept, access.rule.rule_classes)
    if excess:
        reason = (
            f"the minimum, maximum and qos-class of its last {excess} such rules are ignored; "
            f"allowed in {access.place}: {access.rule.rule_classes} rules with one of these"
        )
        hint = "merge rules, or raise ruleClasses in policy.namespaces"
        findings.append(warning(NOT_ALLOWED, subject, f"{where}: {reason}", hint=hint))
    return tuple(capped), tuple(findings)


def _within_class_cap(rules: list[Rule], cap: int | None) -> tuple[list[Rule], int]:
    """Leave only the DSCP to the rules whose class would exceed the cap. Return the rules and how many lost theirs."""
    with_class = [
        place
        for place, rule in enumerate(rules)
        if (rule.level, rule.minimum_bps, rule.maximum_bps) != (None, None, None)
    ]
    excess = frozenset(with_class[cap:] if cap is not None else ())
    capped = [
        Rule(matches=rule.matches, dscp=rule.dscp) if place in excess else rule
        for place, rule in enumerate(rules)
        if place not in excess or rule.dscp is not None
    ]
    return capped, len(excess)


def _forbidden_actions(rule: Rule, access: Permissions) -> Iterator[tuple[str, str]]:
    """Yield each forbidden action with the reason."""
    reason = "" if rule.level is None else access.refuse_level(rule.level)
    if reason:
        yield "level", f"qos-class {reason}"
    if rule.dscp is not None and not access.may_mark(rule.dscp):
        ranges = join_alternatives([f"{low}-{high}" for low, high in access.rule.dscp]) or "none"
        yield "dscp", f"dscp {rule.dscp} is not allowed in {access.place}; allowed: {ranges}"
    if rule.minimum_bps is not None and not access.rule.minimum:
        yield "minimum", f"bandwidth_min is not allowed in {access.place}"


def _finding(subject: str, where: str, reason: str) -> Finding:
    hint = "use an allowed value, or allow this one in policy.namespaces"
    return warning(NOT_ALLOWED, subject, f"{where}: {reason}", hint=hint)
