"""Warn about configuration values that are valid but probably unintended."""

from __future__ import annotations

from collections.abc import Iterator

from netqos.koordinator.nodeslo_keys import spec_notices
from netqos.model.health import Finding
from netqos.parsing.issues import Path, path_text
from netqos.parsing.plain_numbers import plain_number_warning
from netqos.parsing.yaml import Node
from netqos.settings.locations import amount_locations

_RULE_AMOUNTS = ("bandwidth_min", "bandwidth_max")


def file_notices(root: Node) -> tuple[Finding, ...]:
    """Return the warnings about the configuration files, each with its file and line."""

    def subject(path: Path) -> str:
        mark = root.locate(path)
        return f"{mark.file} line {mark.line}"

    levels = [one.path for one in amount_locations(root).values() if one.path[:2] == ("policy", "levels")]
    found = [
        plain_number_warning(node.value, subject=subject(path), source=path_text(path))
        for path in (*levels, *_workload_amounts(root))
        if (node := root.get(*path)) is not None
    ]
    policy = root.get("policy")
    spec = policy.plain() if policy is not None else None
    if isinstance(spec, dict):
        found += spec_notices(spec, ("policy",), subject)
    return tuple(one for one in found if one is not None)


def _workload_amounts(root: Node) -> Iterator[Path]:
    for index in range(len(root.items_at(("workloads",)))):
        for direction in ("egress", "ingress"):
            yield "workloads", index, "limits", direction
            rules: Path = ("workloads", index, "rules", direction)
            for rule in range(len(root.items_at(rules))):
                for place, action in enumerate(root.items_at((*rules, rule, "actions"))):
                    if (name := action.get("action")) is not None and name.value in _RULE_AMOUNTS:
                        yield *rules, rule, "actions", place, "value"
