"""Resolve a pod's `sharedLimits`, and report the shared limits and weights that cannot be enforced."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from netqos.model.desired import DesiredDirection, SharedLimit
from netqos.model.health import Finding, warning
from netqos.model.inputs import NO_LIMITS, NamespaceRule
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.quantities import resolve
from netqos.model.rules import Rule
from netqos.model.texts import join_alternatives
from netqos.settings.values import Settings

IGNORED = "shared-limits-ignored"


def shared_limit(
    namespace: str, level: Level, entry: NamespaceRule, total_bps: PerDirection[int | None]
) -> SharedLimit | None:
    """Return a pod's shared limit, if it has one. `total_bps` is None in a direction without levels."""

    def bps(direction: Direction) -> int | None:
        amount = entry.shared_limits[level][direction]
        total = total_bps[direction]
        return None if amount is None or total is None else resolve(amount, total)

    limits = PerDirection(tx=bps(Direction.TX), rx=bps(Direction.RX))
    return None if limits == NO_LIMITS else SharedLimit(namespace=namespace, level=level, bps=limits)


def kept_in_level(rules: tuple[Rule, ...], level: Level) -> tuple[Rule, ...]:
    """Give the rules that choose a level that of their pod. In another, their traffic would miss its shared limit."""
    return tuple(rule if rule.level is None else replace(rule, level=level) for rule in rules)


def without_levels(settings: Settings, directions: PerDirection[DesiredDirection]) -> Iterator[Finding]:
    """Report shared limits in a direction that has no levels."""
    names = [
        direction.pod_word
        for direction in Direction
        if directions[direction].levels is None
        and any(entry.has_shared_limit(direction) for entry in settings.namespaces or ())
    ]
    if names:
        yield warning(
            IGNORED,
            "policy.namespaces",
            f"not enforced: sharedLimits; there are no levels for {join_alternatives(names)}",
            hint="set policy.enable: true and the node's total",
        )
