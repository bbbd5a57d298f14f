"""Warn about entries of `policy.namespaces` whose `defaultLevel` or `sharedLimits` would miss some pods."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from netqos.model.health import Finding, warning
from netqos.model.inputs import NO_SHARED_LIMITS, NamespaceRule
from netqos.model.levels import Direction, Level
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code
from netqos.parsing.yaml import Node


def hidden_entries(entries: Sequence[NamespaceRule], root: Node) -> Iterator[Finding]:
    """Report each pattern of such an entry that an earlier entry's pattern covers."""
    for index, entry in enumerate(entries):
        if entry.default_level is None and entry.shared_limits == NO_SHARED_LIMITS:
            continue
        earlier = [glob for other in entries[:index] for glob in other.match]
        for position, pattern in enumerate(entry.match):
            if hiding := next((glob for glob in earlier if fnmatchcase(pattern, glob)), None):
                mark = root.locate(("policy", "namespaces", index, "match", position))
                yield warning(
                    Code.POLICY.value,
                    f"{mark.file} line {mark.line}",
                    f"policy.namespaces[{index}] sets no default level or shared limit for {format_value(pattern)}, "
                    f"because {format_value(hiding)} in an earlier entry matches first",
                    hint="move the entry up, or add its keys to the earlier one",
                )


def unlimited_levels(entries: Sequence[NamespaceRule]) -> Iterator[Finding]:
    """Report the levels in which a namespace's pods escape its shared limits. That can be intended."""
    for index, entry in enumerate(entries):
        defaults = {Level.L1, Level.L2} if entry.default_level is None else {entry.default_level}
        directions = [direction for direction in Direction if entry.has_shared_limit(direction)]
        for level in Level:
            unlimited = [
                direction.pod_word for direction in directions if not entry.shared_limits[level][direction]
            ]
            if unlimited and level in entry.levels | defaults:
                yield warning(
                    Code.POLICY.value,
                    f"policy.namespaces[{index}]",
                    f"its pods can be in {level.name.lower()} by {'default' if level in defaults else 'request'}, "
                    f"where they have no shared {join_alternatives(unlimited)} limit",
                    hint=f"add sharedLimits.{level.name.lower()}, or exclude the level with levels and defaultLevel",
                )
