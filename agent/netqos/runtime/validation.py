"""What only the running parts can judge of settings: their backends and these' options, and amounts under the total.

A reading that fails here is refused like one whose text is wrong, so that a mistake never switches a backend off. A
plugin that is broken in itself is no mistake of the file: it becomes a finding, and the others go on.

A NodeSLO for many nodes, from a file: read by the daemon's own parsers and judged by its own rules beforehand.

The file has what netqos reads and nothing else, so that an apply owns no field of another feature, and a key with a
typing error is no silent default. What needs a total that the file does not give is left to each node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final

from netqos.backend.registry import installed_names, refused_options
from netqos.engine.node.inactive_levels import inactive_levels
from netqos.engine.node.policy import policy_in_force, policy_problems
from netqos.engine.node.totals import SMALLEST_TOTAL_BPS
from netqos.errors import Rejected
from netqos.koordinator.nodeslo import SOURCE, node_policy, parse_spec
from netqos.koordinator.nodeslo_keys import SHARED_MAPS
from netqos.koordinator.nodeslo_shapes import parse_backend
from netqos.model.health import Finding, warning
from netqos.model.inputs import NodePolicy, Toggle
from netqos.model.levels import Direction
from netqos.model.texts import listed, shown
from netqos.parsing.issues import Code, Issue, Issues, check_keys, path_of, path_text
from netqos.parsing.spellings import read_document
from netqos.parsing.trees import section
from netqos.parsing.yaml import Node
from netqos.runtime.backends import make_context
from netqos.runtime.kubernetes_setup import decided, is_in_cluster
from netqos.runtime.wiring import metrics_listen
from netqos.settings.loader import MOST_PROBLEMS, parse_documents
from netqos.settings.validation import own_path
from netqos.settings.values import Settings


def judge(settings: Settings) -> Iterator[Issue]:
    """Everything that keeps settings from being in force as they are asked for, as far as this host's files tell."""
    yield from judge_policy(decided(settings, in_cluster=is_in_cluster()))
    yield from judge_backends(settings)
    yield from judge_environment(settings)


def judge_environment(settings: Settings) -> Iterator[Issue]:
    """What a variable of the environment says in the place of a key, and cannot."""
    try:
        metrics_listen(settings.metrics_listen)
    except Rejected as problem:
        path = ("metrics", "listen")
        yield Issue(code=Code.POLICY, path=path, message=problem.message, hint=problem.hint)


def doubts(settings: Settings) -> Iterator[Finding]:
    """Yield the warnings about files that the daemon accepts."""
    yield from settings.notices
    yield from inactive_levels(settings, None, policy_in_force(settings, None))
    yield from _under_file_total(settings)


def _under_file_total(settings: Settings) -> Iterator[Finding]:
    """What would be wrong if the total of the file counted, on a node where others come before it."""
    node = decided(settings, in_cluster=is_in_cluster())
    if node.kubernetes.enable is not Toggle.ON:
        return
    alone = replace(node, kubernetes=replace(node.kubernetes, enable=Toggle.OFF))
    known = set(judge_policy(node))
    for issue in judge_policy(alone):
        if issue not in known:
            place = next((str(one) for one in settings.places.values() if one.path == issue.path), "policy")
            under = "under node.bandwidth, which the link's speed comes before"
            message = f"{path_text(issue.path)}: {under}: {issue.message}"
            yield warning(issue.code.value, place, message, hint=issue.hint)


def judge_policy(settings: Settings) -> Iterator[Issue]:
    """What the engine would not take of the policy."""
    for one in policy_problems(settings):
        level, bound = one.problem.level, one.problem.bound
        place = settings.places.get((level, one.direction, bound))
        path = own_path(level, one.direction, bound) if place is None else place.path
        yield Issue(code=Code.POLICY, path=path, message=one.problem.message, hint=one.problem.hint)


def judge_backends(settings: Settings) -> Iterator[Issue]:
    """Every backend that is named but not installed, and every option that an installed one refuses."""
    installed = installed_names()
    if not settings.backends:
        yield Issue(
            code=Code.BACKEND,
            path=("backends",),
            message=f"the list is empty, so nothing would be enforced; allowed: one or more of {listed(installed)}",
            hint="to switch network QoS off write policy.enable: false",
        )
    for place, name in enumerate(settings.backends):
        if name not in installed:
            yield _missing(("backends", place), name, installed)
    for name in settings.backend_options:
        if name not in installed:
            yield _missing(("backendOptions", name), name, installed)
    named = [name for name in settings.backend_options if name in installed]
    for name, refusal in refused_options(named, lambda one: make_context(settings, one)).items():
        for problem in refusal.problems or (refusal.message,):
            key, separator, message = problem.partition(": ")
            inside, told = (path_of(key), message) if separator and " " not in key else ((), problem)
            yield Issue(
                code=Code.BACKEND, path=("backendOptions", name, *inside), message=told, hint=refusal.hint
            )


def _missing(path: tuple[str | int, ...], name: str, installed: Sequence[str]) -> Issue:
    return Issue(
        code=Code.BACKEND,
        path=path,
        message=f"{shown(name)} is not installed; installed: {listed(installed)}",
        hint="correct the name, or install the package that has this backend",
    )


parse_and_judge: Final = partial(parse_documents, check=judge)
"""`parse_documents`, judged: how every mode of the daemon reads its files."""

API_VERSION, KIND = "slo.koordinator.sh/v1alpha1", "NodeSLO"

_HEAD = {"apiVersion": API_VERSION, "kind": KIND}
_IGNORED = ("metadata", "status")
"""Present in the output of `kubectl get`. The nodes are chosen by a selector, not by the name in the file."""


def read_slo(text: str, name: str) -> Mapping[str, object]:
    """The spec that a file (YAML or JSON) gives; `Rejected` names every problem of it with its line."""
    root, problems = read_document(text, name)
    found = [*problems]
    if root is not None:
        found += [root.problem(issue) for issue in _issues(root)]
    spec = root.get("spec") if root is not None else None
    plain = spec.plain() if spec is not None else None
    if found or not isinstance(plain, dict):
        told = tuple(str(one) for one in islice(dict.fromkeys(found), MOST_PROBLEMS))
        raise Rejected(f"{name} is no NodeSLO that a node would take", problems=told)
    return plain


def _issues(root: Node) -> Iterator[Issue]:
    tree, issues = root.plain(), Issues()
    if not isinstance(tree, dict):
        yield Issue(code=Code.POLICY, path=(), message="this is no map; allowed: a NodeSLO with its spec")
        return
    _check_head(tree, issues)
    before = len(issues)
    spec = section(tree, "spec", (), issues)
    if not spec and len(issues) == before:
        issues.add(Code.POLICY, ("spec",), "there is nothing in it", hint="see docs/kubernetes.md")
    for below, known in SHARED_MAPS.items():
        path = ("spec", *below)
        inner = root.get(*path)
        values = inner.plain() if inner is not None else None
        if isinstance(values, dict):
            check_keys(values, known, path, issues)
    shape = parse_spec(spec, ("spec",), issues)
    backends = parse_backend(spec, ("spec",), issues)
    yield from dict.fromkeys(issues.found())
    yield from _judged(node_policy(shape, source=SOURCE, backends=backends))


def _check_head(tree: Mapping[str, object], issues: Issues) -> None:
    for key, wanted in _HEAD.items():
        if tree.get(key) != wanted:
            issues.add(
                Code.POLICY, (key,), f"{shown(tree.get(key))} is not {wanted}", hint=f"write {key}: {wanted}"
            )
    check_keys(tree, (*_HEAD, "spec", *_IGNORED), (), issues)


def _judged(policy: NodePolicy) -> Iterator[Issue]:
    """What the engine would not take of it on any node; totals that are too small for most."""
    small = [one for one in Direction if 0 < (policy.total[one] or 0) < SMALLEST_TOTAL_BPS]
    if small:
        yield Issue(
            code=Code.TOTAL,
            path=("spec",),
            message=f"the total is under {SMALLEST_TOTAL_BPS // 10**6}M, which nodes refuse",
            hint="totals are bits per second, 10G is ten gigabits",
        )
    settings = replace(Settings(policy=policy), bandwidth=policy.total)
    for one in policy_problems(settings):
        place = f"{one.problem.level.name} {one.direction.value}"
        message = f"{place}: {one.problem.message}"
        yield Issue(code=Code.POLICY, path=("spec",), message=message, hint=one.problem.hint)
