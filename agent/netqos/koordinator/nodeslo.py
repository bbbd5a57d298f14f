"""Parse a NodeSLO in either format into a `NodePolicy` (docs/configuration.md).

Checks that need the total (guarantee <= ceiling <= total, sums) and the fallback to last good values are in
`netqos.engine.node`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from netqos.koordinator.nodeslo_keys import spec_notices
from netqos.koordinator.nodeslo_shapes import (
    has_upstream,
    parse_backend,
    parse_proposal,
    parse_upstream,
    parse_upstream_total,
)
from netqos.model.health import Finding
from netqos.model.inputs import NO_LIMITS, LevelPolicy, NodePolicy
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.texts import format_value
from netqos.parsing.issues import Code, Issues, Path
from netqos.parsing.trees import ParsedPolicy, Tree, section

SOURCE = "nodeslo"


def parse_node_slo(obj: object, *, subject: str) -> tuple[NodePolicy, tuple[Finding, ...]]:
    """Parse a decoded NodeSLO object; never raises. All findings are about `subject`."""
    issues = Issues()
    tree = obj if isinstance(obj, Mapping) else {}
    if obj is not None and obj is not tree:
        issues.add(Code.POLICY, (), f"{format_value(obj)} is not an object; allowed: a NodeSLO")
    spec = section(tree, "spec", (), issues)
    if issues:
        rejected = NodePolicy(source=SOURCE, invalid=frozenset(Level), invalid_total=frozenset(Direction))
        return rejected, _findings(issues, subject)
    shape = parse_spec(spec, ("spec",), issues)
    backends = parse_backend(spec, ("spec",), issues)
    findings = (*_findings(issues, subject), *spec_notices(spec, ("spec",), lambda _: subject))
    return node_policy(shape, source=SOURCE, backends=backends), findings


def parse_spec(spec: Tree, path: Path, issues: Issues) -> ParsedPolicy:
    """Parse a spec. If it has both formats, `resourceQOSStrategy` wins as a whole and an issue is recorded."""
    has_proposal = spec.get("networkQOSStrategy") is not None
    upstream = parse_upstream(spec, path, issues)
    total = parse_upstream_total(spec, path, issues)
    if has_proposal and not has_upstream(spec):
        shape = parse_proposal(spec, path, issues)
        has_total = shape.total != NO_LIMITS or shape.invalid_total
        return shape if has_total else _with_total(shape, total)
    if has_proposal:
        issues.add(
            Code.TWO_SHAPES,
            (*path, "networkQOSStrategy"),
            "not used, since resourceQOSStrategy has networkQOS too; allowed: one of the two shapes",
            hint="remove one of them",
        )
    return _with_total(upstream, total)


def _with_total(shape: ParsedPolicy, total: ParsedPolicy) -> ParsedPolicy:
    return replace(shape, total=total.total, invalid_total=total.invalid_total)


def node_policy(shape: ParsedPolicy, *, source: str, backends: tuple[str, ...] | None = None) -> NodePolicy:
    """Convert a parsed format to a `NodePolicy`. A level in `invalid` was not a map, so it has no values."""
    valid = {level: policy for level, policy in shape.levels.items() if level not in shape.invalid}
    levels = [valid.get(level, LevelPolicy()) for level in Level]
    return NodePolicy(
        source=source,
        enabled=shape.enabled,
        total=shape.total,
        levels=PerLevel(*levels),
        invalid=shape.invalid,
        invalid_total=shape.invalid_total,
        backends=backends,
    )


def _findings(issues: Issues, subject: str) -> tuple[Finding, ...]:
    return tuple(issue.finding(subject) for issue in issues.collected())
