"""Validate a configuration or a NodeSLO file beyond its syntax: backends, their options, and the policy's amounts.

A configuration that fails here is rejected like one with a syntax error, so a typo never disables a backend. A plugin
that fails to load is not the file's fault: it becomes a finding, and the other backends continue.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final

from netqos.backend.registry import installed_names, refused_options
from netqos.engine.node.inactive_levels import inactive_levels
from netqos.engine.node.policy import merge_policies, policy_problems
from netqos.engine.node.totals import MIN_TOTAL_BPS
from netqos.errors import Rejected
from netqos.koordinator.nodeslo import SOURCE, node_policy, parse_spec
from netqos.koordinator.nodeslo_keys import SHARED_MAPS
from netqos.koordinator.nodeslo_shapes import parse_backend
from netqos.model.health import Finding, warning
from netqos.model.inputs import NodePolicy, Toggle
from netqos.model.levels import Direction
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code, Issue, Issues, Path, check_keys, path_of, path_text
from netqos.parsing.spellings import read_document
from netqos.parsing.trees import Tree, section
from netqos.parsing.yaml import Node
from netqos.runtime.backends import make_context
from netqos.settings.loader import MAX_PROBLEMS, parse_documents
from netqos.settings.locations import levels_path
from netqos.settings.values import Settings
from netqos.sources.environment import is_in_cluster, metrics_listen, resolve_kubernetes_auto

API_VERSION, KIND = "slo.koordinator.sh/v1alpha1", "NodeSLO"

_TYPE_META = {"apiVersion": API_VERSION, "kind": KIND}
_IGNORED = ("metadata", "status")
"""Present in the output of `kubectl get`. The nodes are chosen by a selector, not by the name in the file."""


def validate_settings(settings: Settings) -> Iterator[Issue]:
    """Yield every issue that would keep the settings from being applied as written on this host."""
    yield from validate_policy(resolve_kubernetes_auto(settings, in_cluster=is_in_cluster()))
    yield from validate_backends(settings)
    yield from validate_environment(settings)


def validate_environment(settings: Settings) -> Iterator[Issue]:
    """Yield an issue for an invalid environment variable that overrides a configuration key."""
    try:
        metrics_listen(settings.metrics_listen)
    except Rejected as problem:
        path = ("metrics", "listen")
        yield Issue(code=Code.POLICY, path=path, message=problem.message, hint=problem.hint)


def config_warnings(settings: Settings) -> Iterator[Finding]:
    """Yield the warnings about files that the daemon accepts."""
    yield from settings.notices
    yield from inactive_levels(settings, None, merge_policies(settings, None))
    yield from _fallback_capacity_warnings(settings)


def _fallback_capacity_warnings(settings: Settings) -> Iterator[Finding]:
    """Warn of amounts that do not fit `node.bandwidth` when, with Kubernetes on, it is only a fallback."""
    node = resolve_kubernetes_auto(settings, in_cluster=is_in_cluster())
    if node.kubernetes.enable is not Toggle.ON:
        return
    standalone = replace(node, kubernetes=replace(node.kubernetes, enable=Toggle.OFF))
    known = set(validate_policy(node))
    for issue in validate_policy(standalone):
        if issue not in known:
            place = next((str(one) for one in settings.places.values() if one.path == issue.path), "policy")
            condition = "if node.bandwidth applies (the link speed takes precedence)"
            message = f"{path_text(issue.path)}: {condition}: {issue.message}"
            yield warning(issue.code.value, place, message, hint=issue.hint)


def validate_policy(settings: Settings) -> Iterator[Issue]:
    """Yield the engine's objections to the policy, each at the key that set the amount."""
    for one in policy_problems(settings):
        level, bound = one.problem.level, one.problem.bound
        place = settings.places.get((level, one.direction, bound))
        path = levels_path(level, one.direction, bound) if place is None else place.path
        yield Issue(code=Code.POLICY, path=path, message=one.problem.message, hint=one.problem.hint)


def validate_backends(settings: Settings) -> Iterator[Issue]:
    """Yield an issue for each backend that is not installed and each option that a backend rejects."""
    installed = installed_names()
    if not settings.backends:
        yield Issue(
            code=Code.BACKEND,
            path=("backends",),
            message=(
                "the list is empty, so nothing would be enforced; allowed: one or "
                f"more of {join_alternatives(installed)}"
            ),
            hint="to disable network QoS, set policy.enable: false",
        )
    for place, name in enumerate(settings.backends):
        if name not in installed:
            yield _not_installed(("backends", place), name, installed)
    for name in settings.backend_options:
        if name not in installed:
            yield _not_installed(("backendOptions", name), name, installed)
    named = [name for name in settings.backend_options if name in installed]
    for name, rejection in refused_options(named, lambda one: make_context(settings, one)).items():
        for problem in rejection.problems or (rejection.message,):
            key, separator, message = problem.partition(": ")
            inside, details = (path_of(key), message) if separator and " " not in key else ((), problem)
            yield Issue(
                code=Code.BACKEND,
                path=("backendOptions", name, *inside),
                message=details,
                hint=rejection.hint,
            )


def _not_installed(path: tuple[str | int, ...], name: str, installed: Sequence[str]) -> Issue:
    return Issue(
        code=Code.BACKEND,
        path=path,
        message=f"{format_value(name)} is not installed; installed: {join_alternatives(installed)}",
        hint="correct the name, or install the package that provides this backend",
    )


parse_and_validate: Final = partial(parse_documents, check=validate_settings)
"""Parse and validate the configuration texts. Every mode of the daemon reads its files with this."""


def read_slo(text: str, name: str) -> Mapping[str, object]:
    """Return the spec of a NodeSLO file (YAML or JSON), or raise `Rejected` with every problem and its line.

    The file may contain only keys that netqos reads, so that an apply takes over no other feature's fields and a typo
    is not silently ignored. Checks that need a link capacity which the file does not give are left to each node.
    """
    root, problems = read_document(text, name)
    found = [*problems]
    if root is not None:
        found += [root.problem(issue) for issue in _slo_issues(root)]
    spec = root.get("spec") if root is not None else None
    plain = spec.plain() if spec is not None else None
    if found or not isinstance(plain, dict):
        details = tuple(str(one) for one in islice(dict.fromkeys(found), MAX_PROBLEMS))
        raise Rejected(f"{name} is not a valid NodeSLO", problems=details)
    return plain


def _slo_issues(root: Node) -> Iterator[Issue]:
    tree, issues = root.plain(), Issues()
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
    yield from issues.found()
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
    yield from dict.fromkeys(issues.found())
    yield from _slo_policy_issues(node_policy(shape, source=SOURCE, backends=backends), path)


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
    small = [one for one in Direction if 0 < (policy.total[one] or 0) < MIN_TOTAL_BPS]
    if small:
        yield Issue(
            code=Code.TOTAL,
            path=path,
            message=f"the total is under {MIN_TOTAL_BPS // 10**6}M, which nodes reject",
            hint="totals are bits per second, 10G is ten gigabits",
        )
    settings = replace(Settings(policy=policy), bandwidth=policy.total)
    for one in policy_problems(settings):
        place = f"{one.problem.level.name} {one.direction.value}"
        message = f"{place}: {one.problem.message}"
        yield Issue(code=Code.POLICY, path=path, message=message, hint=one.problem.hint)
