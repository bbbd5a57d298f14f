"""Validate a NodeSLO file or spec: its syntax, its keys, and whether its amounts fit together."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from itertools import islice

from netqos.engine.node.inactive_levels import inactive_levels
from netqos.engine.node.policy import merge_policies, policy_problems
from netqos.engine.node.totals import MIN_TOTAL_BPS
from netqos.errors import Rejected
from netqos.koordinator.nodeslo import SOURCE, node_policy, parse_spec
from netqos.koordinator.nodeslo_keys import SHARED_MAPS, spec_notices
from netqos.koordinator.nodeslo_shapes import parse_backend
from netqos.model.health import Finding
from netqos.model.inputs import NodePolicy
from netqos.model.levels import Direction
from netqos.model.texts import format_value
from netqos.parsing.issues import Code, Issue, Issues, Path, check_keys, path_text
from netqos.parsing.spellings import read_document
from netqos.parsing.trees import Tree, section
from netqos.parsing.yaml import Node
from netqos.settings.loader import MAX_PROBLEMS
from netqos.settings.values import Settings

API_VERSION = "slo.koordinator.sh/v1alpha1"
KIND = "NodeSLO"

_TYPE_META = {"apiVersion": API_VERSION, "kind": KIND}
_IGNORED = ("metadata", "status")
"""Present in the output of `kubectl get`. The nodes are chosen by a selector, not by the name in the file."""


def read_slo(text: str, name: str) -> Mapping[str, object]:
    """Return the spec of a NodeSLO file (YAML or JSON), or raise `Rejected` with every problem and its line.

    The file may contain only keys that netqos reads, so that an apply takes over no other feature's fields and a typo
    is not silently ignored. Checks that need a link capacity which the file does not give are left to each node.
    """
    root, problems = read_document(text, name)
    all_problems = [*problems]
    if root is not None:
        all_problems += [root.problem(issue) for issue in _slo_issues(root)]
    spec = root.get("spec") if root is not None else None
    plain = spec.plain() if spec is not None else None
    if all_problems or not isinstance(plain, dict):
        details = tuple(str(problem) for problem in islice(dict.fromkeys(all_problems), MAX_PROBLEMS))
        raise Rejected(f"{name} is not a valid NodeSLO", problems=details)
    return plain


def _slo_issues(root: Node) -> Iterator[Issue]:
    tree = root.plain()
    issues = Issues()
    if not isinstance(tree, dict):
        yield Issue(
            code=Code.POLICY, path=(), message="the document is not a map; allowed: a NodeSLO with its spec"
        )
        return
    _check_type_meta(tree, issues)
    before = len(issues)
    spec = section(tree, "spec", (), issues)
    if not spec and len(issues) == before:
        issues.add(Code.POLICY, ("spec",), "the spec is empty", hint="see docs/kubernetes.md")
    yield from issues.collected()
    yield from slo_spec_issues(spec, ("spec",))


def slo_spec_issues(spec: Tree, path: Path) -> Iterator[Issue]:
    """Yield the errors of a NodeSLO's spec, which is at `path`, including keys that netqos does not read."""
    issues = Issues()
    for below, known in SHARED_MAPS.items():
        values: object = spec
        for key in below:
            values = values.get(key) if isinstance(values, Mapping) else None
        if isinstance(values, Mapping):
            check_keys(values, known, (*path, *below), issues)
    shape = parse_spec(spec, path, issues)
    backends = parse_backend(spec, path, issues)
    yield from dict.fromkeys(issues.collected())
    yield from _slo_policy_issues(node_policy(shape, source=SOURCE, backends=backends), path)


def slo_spec_warnings(spec: Tree, path: Path, subject: Callable[[Path], str]) -> Iterator[Finding]:
    """Yield the warnings for the author of a valid spec, which is at `path`. `subject` names the place of a key."""
    yield from spec_notices(spec, path, subject)
    policy = node_policy(parse_spec(spec, path, Issues()), source=SOURCE)
    defaults = Settings()
    for finding in inactive_levels(defaults, policy, merge_policies(defaults, policy)):
        message = f"{path_text(path)}: {finding.message}, unless a node's configuration enables them"
        yield replace(finding, subject=subject(path), message=message)


def _check_type_meta(tree: Mapping[str, object], issues: Issues) -> None:
    for key, expected in _TYPE_META.items():
        if tree.get(key) != expected:
            issues.add(
                Code.POLICY,
                (key,),
                f"{format_value(tree.get(key))} is not {expected}",
                hint=f"write {key}: {expected}",
            )
    check_keys(tree, (*_TYPE_META, "spec", *_IGNORED), (), issues)


def _slo_policy_issues(policy: NodePolicy, path: Path) -> Iterator[Issue]:
    """Yield the policy issues that apply on every node, and an issue for a capacity below the minimum."""
    small = [direction for direction in Direction if 0 < (policy.total[direction] or 0) < MIN_TOTAL_BPS]
    if small:
        yield Issue(
            code=Code.TOTAL,
            path=path,
            message=f"the total is under {MIN_TOTAL_BPS // 10**6}M, which nodes reject",
            hint="totals are bits per second, 10G is ten gigabits",
        )
    settings = replace(Settings(policy=policy), bandwidth=policy.total)
    for policy_problem in policy_problems(settings):
        place = f"{policy_problem.problem.level.name} {policy_problem.direction.value}"
        message = f"{place}: {policy_problem.problem.message}"
        yield Issue(code=Code.POLICY, path=path, message=message, hint=policy_problem.problem.hint)
