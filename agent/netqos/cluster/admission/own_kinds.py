"""Judge the controller's own kinds, beyond what the schemas of their CRDs can express."""

from __future__ import annotations

import json
from collections.abc import Iterator

from netqos.cluster.admission.reductions import reduction_warnings
from netqos.cluster.admission.review import Verdict, explain
from netqos.cluster.api.client import ApiError
from netqos.cluster.model.documents import Json, mapping, sequence, text
from netqos.cluster.model.keys import PROJECT_LABEL
from netqos.cluster.model.kinds import (
    HARD_KEYS,
    DomainSpec,
    PolicySpec,
    ProjectSpec,
    QuotaSpec,
    parse_domain,
    parse_policy,
    parse_project,
    parse_quota,
)
from netqos.cluster.model.resources import DOMAINS, POLICIES, PROJECTS, QUOTAS
from netqos.cluster.model.review import Review, Temporary
from netqos.cluster.state.context import Context
from netqos.cluster.state.view import View
from netqos.engine.node.nodeslo_validation import slo_spec_issues, slo_spec_warnings
from netqos.errors import Rejected
from netqos.model.levels import Level
from netqos.model.quantities import parse_bandwidth, parse_limit
from netqos.parsing.issues import path_text
from netqos.parsing.plain_numbers import plain_number_warning

OWN_KINDS = (POLICIES, PROJECTS, QUOTAS, DOMAINS)

_NODE_SLO = ("spec", "nodeSLO")
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_LARGEST_FACTOR = 10
"""An `overcommit` up to this was probably meant as a factor."""


def judge_own_kind(review: Review, context: Context) -> Verdict:
    """Judge the creation or update of one of `OWN_KINDS`."""
    verdict = _judge_spec(review, context.view)
    if not is_off_hub(review, context):
        reductions = () if verdict.refusals else reduction_warnings(review, context)
        return Verdict(refusals=verdict.refusals, warnings=(*reductions, *verdict.warnings))
    ignored = (
        "this cluster reads its projects and quotas from the hub in --hub-kubeconfig, so this object has no "
        "effect unless this API server is that hub (apply it on the hub)"
    )
    return Verdict(refusals=verdict.refusals, warnings=(ignored, *verdict.warnings))


def refuse_misspelt_quantities(document: Json) -> Verdict:
    """Refuse an invalid bandwidth, with a suggestion. The CRD's schema refuses it too, but cannot show it."""
    refusals = []
    for path, value in _bandwidths(document):
        if value is None or (_is_zero(value) and not path.startswith("spec.defaults")):
            continue
        try:
            parse_bandwidth(value)
        except Rejected as problem:
            refusals.append(explain(f"{path}: {problem.message}", "omit the key for no limit"))
    return Verdict(refusals=refusals)


def is_off_hub(review: Review, context: Context) -> bool:
    """Return whether a review is about a project or quota that the controller's hub does not hold."""
    if context.hub is context.home or not (review.is_for(PROJECTS) or review.is_for(QUOTAS)):
        return False
    known = (context.view.projects if review.is_for(PROJECTS) else context.view.quotas).get(review.name)
    return known is None or known.uid != text(review.old, "metadata", "uid")


def _judge_spec(review: Review, view: View) -> Verdict:
    if review.is_for(POLICIES):
        policy = parse_policy(review.new)
        return _invalid(policy.error) if policy.spec is None else _judge_policy(policy.spec, view)
    if review.is_for(PROJECTS):
        project = parse_project(review.new)
        if project.spec is None:
            return _invalid(project.error)
        return Verdict(warnings=[*_unit_warnings(review.new), *_quota_warnings(project.spec, view)])
    if review.is_for(QUOTAS):
        quota = parse_quota(review.new)
        if quota.spec is None:
            return _invalid(quota.error)
        return Verdict(warnings=[*_unit_warnings(review.new), *_limit_warnings(review.new, quota.spec)])
    domain = parse_domain(review.new)
    if domain.spec is None:
        return _invalid(domain.error)
    return Verdict(warnings=[*_unit_warnings(review.new), *_selection_warnings(domain.spec, view)])


def judge_project_deletion(name: str, context: Context) -> Verdict:
    """Warn if namespaces still belong to a project. One `kubectl delete` may remove them next."""
    members = [
        namespace.name
        for namespace in context.view.namespaces.values()
        if namespace.project == name
        and not namespace.is_terminating
        and namespace.name not in context.options.exempt_namespaces
    ]
    return Verdict(
        warnings=[
            f"namespace {member} still belongs to NetworkProject {name}, so its new pods are refused "
            f"(remove or change its label {PROJECT_LABEL}, or create the project again)"
            for member in sorted(members)
        ]
    )


async def judge_quota_deletion(name: str, context: Context) -> Verdict:
    """Refuse to delete a quota that a project names.

    The projects are read from the API server, so that a quota can be deleted right after its project.
    """
    try:
        projects = await context.hub.list(PROJECTS.path(), timeout_s=5)
    except ApiError as problem:
        unknown = f"cannot check whether NetworkQuota {name} is bound: {problem.message} (try again)"
        return Verdict(refusals=(Temporary(unknown),))
    return Verdict(
        refusals=[
            f"NetworkQuota {name} is bound by NetworkProject {text(project, 'metadata', 'name')} "
            f"(remove it from that project's spec.grants.{field} first)"
            for project in projects
            for field in ("quotas", "groups")
            if name in sequence(project, "spec", "grants", field)
            and not text(project, "metadata", "deletionTimestamp")
        ]
    )


def _bandwidths(document: Json) -> Iterator[tuple[str, object]]:
    """Yield the path and the value of each bandwidth in a project, a quota or a domain."""
    for field in ("defaults", "capacity", "hard"):
        amounts = mapping(document, "spec", field)
        yield from ((f"spec.{field}.{key}", amounts[key]) for key in HARD_KEYS if key in amounts)


def _is_zero(value: object) -> bool:
    try:
        return parse_limit(value) == 0
    except Rejected:
        return False


def _unit_warnings(document: Json) -> Iterator[str]:
    for path, value in _bandwidths(document):
        if finding := plain_number_warning(value, subject="", source=path):
            yield explain(finding.message, finding.hint)


def _limit_warnings(document: Json, spec: QuotaSpec) -> Iterator[str]:
    """Warn about a quota that limits less than it seems to.

    The API server drops a key without a value before any webhook runs. Only the copy that `kubectl apply` keeps in an
    annotation still has it.
    """
    try:
        applied = json.loads(text(document, "metadata", "annotations", _LAST_APPLIED))
    except (ValueError, RecursionError):
        applied = None
    written = mapping(applied, "spec", "hard")
    empty = [key for key in HARD_KEYS if key in written and written[key] is None and key not in spec.hard]
    for key in empty:
        yield f"spec.hard.{key} has no value, so it is unlimited (write an amount, or 0 to allow nothing)"
    if spec.max_lifetime is None and spec.on_expiry == "Delete":
        yield "spec.onExpiry has no effect without a lifetime (set spec.maxLifetime)"
    elif spec.max_lifetime is None and not spec.hard and not empty:
        yield "the quota limits nothing; a key without a value is dropped (write an amount in spec.hard)"


def _invalid(error: str) -> Verdict:
    return Verdict(refusals=(error,))


def _judge_policy(spec: PolicySpec, view: View) -> Verdict:
    issues = list(slo_spec_issues(spec.node_slo, _NODE_SLO))
    notices = () if issues else slo_spec_warnings(spec.node_slo, _NODE_SLO, path_text)
    warnings = [explain(notice.message, notice.hint) for notice in notices]
    warnings += _selection_warnings(spec, view)
    if spec.overcommit <= _LARGEST_FACTOR:
        warnings.append(
            f"spec.overcommit: pods may claim only {spec.overcommit}% of a node's capacity "
            f"(it is a percentage; write {spec.overcommit * 100} for a factor of {spec.overcommit})"
        )
    return Verdict(
        refusals=[explain(f"{path_text(issue.path)}: {issue.message}", issue.hint) for issue in issues],
        warnings=warnings,
    )


def _selection_warnings(spec: PolicySpec | DomainSpec, view: View) -> Iterator[str]:
    """Warn about a selector or a watermark that has no effect. Nodes and agents may still come."""
    nodes = [node for node in view.nodes.values() if spec.node_selector.matches(node.labels)]
    if not nodes:
        yield "spec.nodeSelector matches no node at present (compare it with kubectl get nodes --show-labels)"
    if spec.watermark is None:
        return
    if nodes and not any(view.loads.get(node.name) for node in nodes):
        yield (
            "spec.watermark has no effect yet, because none of the selected nodes reports its load "
            "(enable kubernetes.publishLoad in the agents' configuration)"
        )
    if spec.watermark.evict and set(spec.watermark.levels) == {Level.L0}:
        yield "spec.watermark.evict has no effect, because l0 is never evicted (add l1 or l2 to its levels)"


def _quota_warnings(spec: ProjectSpec, view: View) -> Iterator[str]:
    """Warn instead of refusing, because one `kubectl apply` may create the quota next."""
    for field, names in (("quotas", spec.grants.quotas), ("groups", spec.grants.groups)):
        for name in names:
            quota = view.quotas.get(name)
            if quota is None:
                yield (
                    f"spec.grants.{field}: NetworkQuota {name} does not exist yet; "
                    "workloads that it would be charged for are refused until it does"
                )
            elif field == "groups" and quota.spec is not None and quota.spec.scope != "Shared":
                yield (
                    f"spec.grants.groups: NetworkQuota {name} has scope Project, so pods that choose it are "
                    "refused (name a quota of scope Shared)"
                )
