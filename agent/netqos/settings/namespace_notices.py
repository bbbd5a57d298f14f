"""Warn about entries of `policy.namespaces` that would miss some pods, or have no effect."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from netqos.model.health import Finding, warning
from netqos.model.inputs import NO_SHARED_LIMITS, NamespaceRule, ShareBy
from netqos.model.levels import Direction, Level
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code
from netqos.parsing.scalars import NAMESPACE
from netqos.parsing.yaml import Node
from netqos.settings.values import Settings

_WILDCARD = re.compile(r"[*?]|\[[^\]]+\]")


def impossible_patterns(settings: Settings, root: Node) -> Iterator[Finding]:
    """Report each pattern that matches no workload and no valid namespace name, such as `spark-.*`."""
    for index, entry in enumerate(settings.namespaces or ()):
        for position, pattern in enumerate(entry.match):
            if _can_match(pattern) or any(
                fnmatchcase(workload.name, pattern) for workload in settings.workloads
            ):
                continue
            glob = re.sub(r"\.[*?]|(?<=-)$|^(?=-)", "*", pattern).replace(".", "?")
            guess = f' (did you mean "{glob}"?)' if _can_match(glob) else ""
            yield warning(
                Code.POLICY.value,
                _place(root, index, position),
                f"policy.namespaces[{index}]: no namespace can match {format_value(pattern)}{guess}",
                hint="write a shell pattern, not a regular expression: * is any text, and ? is one character",
            )


def _can_match(pattern: str) -> bool:
    return NAMESPACE.fullmatch(_WILDCARD.sub("a", pattern)) is not None


def _place(root: Node, index: int, position: int) -> str:
    mark = root.locate(("policy", "namespaces", index, "match", position))
    return f"{mark.file} line {mark.line}"


def hidden_entries(entries: Sequence[NamespaceRule], root: Node) -> Iterator[Finding]:
    """Report each pattern of an entry with `defaultLevel`, `sharedLimits` or `weight` that an earlier entry covers."""
    for index, entry in enumerate(entries):
        if entry.default_level is None and entry.shared_limits == NO_SHARED_LIMITS and entry.weight == 1:
            continue
        earlier = [glob for other in entries[:index] for glob in other.match]
        for position, pattern in enumerate(entry.match):
            if hiding := next((glob for glob in earlier if fnmatchcase(pattern, glob)), None):
                yield warning(
                    Code.POLICY.value,
                    _place(root, index, position),
                    f"policy.namespaces[{index}] sets no default level, shared limit or weight for "
                    f"{format_value(pattern)}, because {format_value(hiding)} in an earlier entry matches first",
                    hint="move the entry up, or add its keys to the earlier one",
                )


def unused_weights(settings: Settings, root: Node) -> Iterator[Finding]:
    """Report each entry with a `weight` while the levels are shared by pod."""
    for index, entry in enumerate(settings.namespaces or ()):
        if entry.weight != 1 and settings.share_by is ShareBy.POD:
            yield warning(
                Code.POLICY.value,
                _place(root, index, 0),
                f"policy.namespaces[{index}]: its weight has no effect, because the levels are shared by pod",
                hint="set policy.shareBy to namespace, or delete the weight",
            )


def bypassed_shared_limits(settings: Settings, root: Node) -> Iterator[Finding]:
    """Report each entry whose pods `policy.batchPods` moves from a shared limit in L1 to none in L2."""
    for index, entry in enumerate(settings.namespaces or ()):
        if bypassed := [direction.pod_word for direction in _bypassed(settings, entry)]:
            yield warning(
                Code.POLICY.value,
                _place(root, index, 0),
                f"policy.namespaces[{index}] has a shared limit for l1, but policy.batchPods puts some of its pods "
                f"in l2, where they have no shared {join_alternatives(bypassed)} limit",
                hint="add sharedLimits.l2, or remove l2 from the entry's levels",
            )


def _bypassed(settings: Settings, entry: NamespaceRule) -> list[Direction]:
    moves_pods = (
        settings.batch_pods and Level.L2 in entry.tenant_levels and entry.default_level is not Level.L2
    )
    if not moves_pods or all(map(settings.is_reserved, entry.match)):
        return []
    limits = entry.shared_limits
    return [
        direction
        for direction in Direction
        if limits[Level.L1][direction] and not limits[Level.L2][direction]
    ]


def unlimited_levels(settings: Settings) -> Iterator[Finding]:
    """Report the levels in which a namespace's pods escape its shared limits. That can be intended.

    Leave out what `bypassed_shared_limits` reports.
    """
    for index, entry in enumerate(settings.namespaces or ()):
        defaults = {Level.L1, Level.L2} if entry.default_level is None else {entry.default_level}
        directions = [direction for direction in Direction if entry.has_shared_limit(direction)]
        for level in Level:
            reported = _bypassed(settings, entry) if level is Level.L2 else []
            unlimited = [
                direction.pod_word
                for direction in directions
                if not entry.shared_limits[level][direction] and direction not in reported
            ]
            if unlimited and level in entry.tenant_levels | defaults:
                yield warning(
                    Code.POLICY.value,
                    f"policy.namespaces[{index}]",
                    f"its pods can be in {level.name.lower()} by {'default' if level in defaults else 'request'}, "
                    f"where they have no shared {join_alternatives(unlimited)} limit",
                    hint=f"add sharedLimits.{level.name.lower()}, or exclude the level with levels and defaultLevel",
                )
