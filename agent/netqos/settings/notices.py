"""Warnings about input that is valid but probably not what its author meant. They refuse nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import reduce

from netqos.model.health import Finding, warning
from netqos.model.inputs import LevelPolicy
from netqos.settings import proposal, upstream
from netqos.settings.issues import Issues, Path, path_text
from netqos.settings.nodes import Node
from netqos.settings.places import amount_places
from netqos.settings.plainnumbers import plain_number_warning
from netqos.settings.speckeys import ignored_keys
from netqos.settings.trees import Tree, section

_RULE_AMOUNTS = ("bandwidth_min", "bandwidth_max")


def file_notices(root: Node) -> tuple[Finding, ...]:
    """Return the warnings about the configuration files, each with its file and line."""

    def subject(path: Path) -> str:
        mark = root.locate(path)
        return f"{mark.file} line {mark.line}"

    levels = [one.path for one in amount_places(root).values() if one.path[:2] == ("policy", "levels")]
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


def spec_notices(spec: Tree, path: Path, subject: Callable[[Path], str]) -> Iterator[Finding]:
    """Yield the warnings about a NodeSLO's spec, which is at `path`. `subject` names the place of a key."""
    yield from ignored_keys(spec, path, subject)
    for holder, keys in _amount_keys():
        values = _map_at(spec, holder)
        for key in keys if values.get("enable") is not False else ():
            value, place = values.get(key), (*path, *holder, key)
            # A number without quotes is a percentage or Mbit/s in these shapes; only a string is bits per second.
            text = value if isinstance(value, str) else None
            if finding := plain_number_warning(text, subject=subject(place), source=path_text(place)):
                yield finding
    if _is_lsr_ignored(spec):
        place = (*path, "resourceQOSStrategy", "lsrClass", "networkQOS")
        yield warning(
            "lsr-class-ignored",
            subject(place),
            f"{path_text(place)}: ignored, because LSR and LS pods share level L1 and lsClass has other values",
            hint="put the values for L1 into lsClass, and remove networkQOS from lsrClass",
        )


def _workload_amounts(root: Node) -> Iterator[Path]:
    for index in range(len(root.items_at(("workloads",)))):
        for direction in ("egress", "ingress"):
            yield "workloads", index, "limits", direction
            rules: Path = ("workloads", index, "rules", direction)
            for rule in range(len(root.items_at(rules))):
                for place, action in enumerate(root.items_at((*rules, rule, "actions"))):
                    if (name := action.get("action")) is not None and name.value in _RULE_AMOUNTS:
                        yield *rules, rule, "actions", place, "value"


def _amount_keys() -> Iterator[tuple[tuple[str, ...], tuple[str, ...]]]:
    """Yield the path of each map in a spec that holds amounts, with their keys."""
    for level, names in upstream.CLASSES.items():
        yield ("networkQOSStrategy", "nodeBandwidthLimit", level.name.lower()), proposal.LEVEL_KEYS
        for name in names:
            yield ("resourceQOSStrategy", name, "networkQOS"), upstream.AMOUNT_KEYS


def _is_lsr_ignored(spec: Tree) -> bool:
    """Koordinator's default, an `lsrClass` that is disabled, is not reported; nor is one equal to `lsClass`."""
    ls, lsr = (_map_at(spec, ("resourceQOSStrategy", name)) for name in ("lsClass", "lsrClass"))
    if ls.get("networkQOS") is None:
        return False
    used, ignored = (upstream.parse_class(_map_at(one, ("networkQOS",)), (), Issues()) for one in (ls, lsr))
    return ignored not in (used, LevelPolicy(), LevelPolicy(enabled=False))


def _map_at(tree: Tree, keys: tuple[str, ...]) -> Tree:
    return reduce(lambda inner, key: section(inner, key, (), Issues()), keys, tree)
