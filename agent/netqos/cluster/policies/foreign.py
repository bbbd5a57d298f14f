"""Find the foreign fields of a NodeSLO that contradict a policy.

Server-side apply detects only two values for one field. Other fields merge, so the agent's parser checks the result.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from functools import lru_cache

from netqos.cluster.model.documents import Json
from netqos.engine.node.nodeslo_validation import slo_spec_issues
from netqos.koordinator.nodeslo import parse_spec
from netqos.koordinator.nodeslo_keys import SHARED_MAPS
from netqos.model.levels import Direction
from netqos.parsing.issues import Issues, path_text

_Field = tuple[tuple[str, ...], object]
"""A path below the spec, and its value."""

_MAX_NAMED = 8
_CACHED_SPECS = 8192
"""Every pass checks every node, so the cache has room for a different spec on each node of a large cluster."""


def foreign_conflict(policy_spec: Json, stored_spec: Json) -> str:
    """Return why a policy cannot take effect as written in the NodeSLO that holds it; empty if it can."""
    if stored_spec == policy_spec:
        return ""
    managed = dict(_fields(policy_spec))
    stored = list(_fields(stored_spec))
    own = [field for field in stored if field[0] in managed]
    foreign = [field for field in stored if field[0] not in managed]
    return _conflict(json.dumps(_spec(own)), json.dumps(_spec(foreign))) if own and foreign else ""


@lru_cache(maxsize=_CACHED_SPECS)
def _conflict(own_json: str, foreign_json: str) -> str:
    own = json.loads(own_json)
    foreign = json.loads(foreign_json)
    desired = _values(own)
    # An error that the foreign fields have without the policy is the agent's to report.
    unrelated = set(slo_spec_issues(foreign, ()))

    def problem(fields: Iterable[_Field]) -> str:
        merged = _spec([*_fields(own), *fields])
        for issue in slo_spec_issues(merged, ()):
            if issue not in unrelated:
                return issue.finding("").message
        effective = _values(merged)
        lost = [name for name, value in desired.items() if effective.get(name) != value]
        return f"the agent ignores the policy's {', '.join(lost)}" if lost else ""

    reason = problem(_fields(foreign))
    if not reason:
        return ""
    compatible: list[_Field] = []
    names = []
    # `enable` comes first, because the amounts of a disabled class are harmless.
    for field in sorted(_fields(foreign), key=lambda foreign_field: foreign_field[0][-1] != "enable"):
        if problem([*compatible, field]):
            names.append(path_text(("spec", *field[0])))
        else:
            compatible.append(field)
        if len(names) == _MAX_NAMED:
            break
    return (
        f"the policy conflicts with {', '.join(names)}, which another manager set ({reason}); "
        "remove the foreign fields from the NodeSLO, or change the policy to fit them"
    )


def _fields(value: object, path: tuple[str, ...] = ()) -> Iterator[_Field]:
    """Yield the network QoS fields. An empty `networkQOS` is one, because it selects the format."""
    if isinstance(value, dict) and (value or path in SHARED_MAPS):
        for key in SHARED_MAPS.get(path, value):
            yield from _fields(value.get(key), (*path, key))
    elif value is not None:
        yield path, value


def _spec(fields: Iterable[_Field]) -> Json:
    spec: Json = {}
    for path, value in fields:
        parent = spec
        for key in path[:-1]:
            parent = parent.setdefault(key, {})
        parent[path[-1]] = value
    return spec


def _values(spec: Json) -> dict[str, object]:
    """Return the switches and amounts that the agent takes from a spec, by their name in a message."""
    parsed = parse_spec(spec, (), Issues())
    values: dict[str, object] = {
        f"{direction.value} link capacity": parsed.total[direction] for direction in Direction
    }
    for level, policy in parsed.levels.items():
        values[f"{level.name} enable"] = policy.enabled
        for direction in Direction if policy.enabled is not False else ():
            values[f"{level.name} {direction.value} guarantee"] = policy.guarantee[direction]
            values[f"{level.name} {direction.value} ceiling"] = policy.ceiling[direction]
    return {name: value for name, value in values.items() if value is not None}
