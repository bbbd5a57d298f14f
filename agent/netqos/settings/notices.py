"""Warn about configuration values that are valid but probably unintended."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from netqos.koordinator.nodeslo_keys import spec_notices
from netqos.model.health import Finding, warning
from netqos.parsing.issues import Code, Path, path_text
from netqos.parsing.plain_numbers import plain_number_warning, separator_warning
from netqos.parsing.yaml import Node
from netqos.settings.schema import Config
from netqos.settings.schema_errors import quantity_at
from netqos.settings.sections import BITS_PER_S
from netqos.settings.values import NodePool

_RULE_AMOUNTS = ("bandwidth_min", "bandwidth_max")


def file_notices(root: Node) -> tuple[Finding, ...]:
    """Return the warnings about the configuration files, each with its file and line."""

    def subject(path: Path) -> str:
        mark = root.locate(path)
        return f"{mark.file} line {mark.line}"

    notices = [_number_warning(root, path, value, subject(path)) for path, value in _numbers(root, ())]
    policy = root.get("policy")
    spec = policy.plain() if policy is not None else None
    if isinstance(spec, dict):
        notices += spec_notices(spec, ("policy",), subject)
    return tuple(dict.fromkeys(filter(None, notices)))


def hidden_pools(pools: Sequence[NodePool], root: Node) -> Iterator[Finding]:
    """Report each entry of `node.pools` whose selector has all the conditions of an earlier one."""
    for index, pool in enumerate(pools):
        if hiding := next((earlier for earlier in pools[:index] if earlier.selector <= pool.selector), None):
            mark = root.locate(("node", "pools", index))
            yield warning(
                Code.POLICY.value,
                f"{mark.file} line {mark.line}",
                f"{pool.key} never applies, because {hiding.key} matches its nodes first",
                hint="move the entry up, or merge the two",
            )


def _numbers(node: Node, path: Path) -> Iterator[tuple[Path, int | str]]:
    """Yield the scalars that may be numbers; of a total such as `auto 10G`, its last word."""
    value = node.value.rpartition(" ")[2] if isinstance(node.value, str) else node.value
    if isinstance(value, int) or (isinstance(value, str) and value[:1].isdigit()):
        yield path, value
    for step, child in node.value.items() if isinstance(node.value, Mapping) else enumerate(node.items()):
        if step not in {"nodeSelector", "batchPods"}:
            yield from _numbers(child, (*path, step))


def _number_warning(root: Node, path: Path, value: int | str, subject: str) -> Finding | None:
    """Warn by the key's type. A name such as `100.200` is no valid bandwidth, so it gets no warning."""
    quantity = BITS_PER_S if _is_rule_amount(root, path) else quantity_at(Config, path)
    if quantity is BITS_PER_S:
        return plain_number_warning(value, subject=subject, source=path_text(path))
    return separator_warning(
        value, subject=subject, source=path_text(path), parse=(quantity or BITS_PER_S).parse
    )


def _is_rule_amount(root: Node, path: Path) -> bool:
    """Rules are outside the schema, because an action's name decides the type of its value."""
    action = root.get(*path[:-1], "action") if path[-1] == "value" else None
    return action is not None and action.value in _RULE_AMOUNTS
