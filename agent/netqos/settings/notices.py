"""Warn about configuration values that are valid but probably unintended."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from netqos.koordinator.nodeslo_keys import spec_notices
from netqos.model.health import Finding
from netqos.model.quantities import parse_bandwidth, parse_burst, parse_packet_rate
from netqos.parsing.issues import Path, path_text
from netqos.parsing.plain_numbers import plain_number_warning, separator_warning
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
    # A total may be written as `auto 10G`.
    found += (
        separator_warning(
            text.rpartition(" ")[2], subject=subject(path), source=path_text(path), parse=_parser(path)
        )
        for path, text in _dotted_texts(root, ())
    )
    return tuple(dict.fromkeys(filter(None, found)))


def _dotted_texts(node: Node, path: Path) -> Iterator[tuple[Path, str]]:
    if isinstance(node.value, str) and "." in node.value:
        yield path, node.value
    for step, child in node.value.items() if isinstance(node.value, Mapping) else enumerate(node.items()):
        yield from _dotted_texts(child, (*path, step))


def _parser(path: Path) -> Callable[[object], int]:
    """Choose the parser by a key's name. A name such as `100.200` is no valid bandwidth, so it gets no warning."""
    key = str(path[-1])
    if key.endswith("PacketRate"):
        return parse_packet_rate
    return parse_burst if key.endswith("Burst") else parse_bandwidth


def _workload_amounts(root: Node) -> Iterator[Path]:
    for index in range(len(root.items_at(("workloads",)))):
        for direction in ("egress", "ingress"):
            yield "workloads", index, "limits", direction
            rules: Path = ("workloads", index, "rules", direction)
            for rule in range(len(root.items_at(rules))):
                for place, action in enumerate(root.items_at((*rules, rule, "actions"))):
                    if (name := action.get("action")) is not None and name.value in _RULE_AMOUNTS:
                        yield *rules, rule, "actions", place, "value"
