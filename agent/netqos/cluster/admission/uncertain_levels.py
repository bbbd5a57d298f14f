"""Warn of a template that is judged as BestEffort, and so as L2, while its pods may be in L1. No I/O.

Another webhook can inject a container with requests. And empty pod-level `resources` hide the containers' requests on
some API servers only (kubernetes/kubernetes#137150). Feature gates decide that, so the server's version would not tell.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from netqos.cluster.admission.mutation import NO_DEFAULTS, with_defaults, with_limit_ranges
from netqos.cluster.admission.pods import Scope
from netqos.cluster.model.claims import Claim, claim_of
from netqos.cluster.model.documents import Json, mapping
from netqos.cluster.model.records import owner_of
from netqos.cluster.model.review import Review
from netqos.cluster.model.workloads import WorkloadKind
from netqos.cluster.quota.charges import ALL, charge_of, share
from netqos.cluster.quota.project_quotas import missing_limits
from netqos.cluster.state.view import View
from netqos.koordinator.annotations import NET_QOS_CLASS
from netqos.model.levels import Level
from netqos.parsing.issues import path_text


def level_warnings(review: Review, kind: WorkloadKind | None, scope: Scope, view: View) -> list[str]:
    """Return the warnings that the write of a workload adds. An owned one repeats its owner's templates."""
    if kind is None or review.subresource or owner_of(review.new):
        return []
    before = dict(kind.pod_templates(review.old))
    return [
        warning
        for path, template in kind.pod_templates(review.new)
        if template != before.get(path)
        for warning in _in_template(template, path_text(path), scope, view)
        if path not in before or warning not in _in_template(before[path], path_text(path), scope, view)
    ]


def _in_template(template: Json, where: str, scope: Scope, view: View) -> Iterator[str]:
    claim = _pod_claim(template, scope)
    spec = dict(mapping(template, "spec"))
    pod_resources = spec.pop("resources", None)
    if claim.unmatched_level is not None:
        return  # `policy.batchPods` puts its pods in L2, whatever they request.
    if not claim.has_class_level or claim.level is not Level.L2 or any(mapping(pod_resources).values()):
        return
    if pod_resources is not None and _pod_claim({**template, "spec": spec}, scope).level is not Level.L2:
        yield (
            f"{where}.spec.resources is empty, so the template is judged as BestEffort, level l2, but on "
            "Kubernetes 1.37 and later its pods have level l1 by default (remove the field)"
        )
    elif restriction := _restriction_of_l1(claim, scope, view):
        yield (
            f"{where}: has level l2 only because it requests no CPU or memory; an injected sidecar with requests "
            f"would put its pods in l1, which {restriction} "
            f"(set defaults.level in the project, or the annotation {NET_QOS_CLASS})"
        )


def _pod_claim(template: Json, scope: Scope) -> Claim:
    defaults = scope.project.spec.defaults if scope.project and scope.project.spec else NO_DEFAULTS
    pod = with_defaults(
        with_limit_ranges(template, scope.defaulted), defaults, scope.namespace, scope.settings
    )
    return claim_of(pod, scope.namespace, scope.settings)


def _restriction_of_l1(claim: Claim, scope: Scope, view: View) -> str | None:
    """Name the grant or quota that could refuse a pod in L1 after admitting its template in L2."""
    project = scope.project
    if project is None or project.spec is None or Level.L2 not in project.spec.grants.levels:
        return None
    grants = project.spec.grants
    if Level.L1 not in grants.levels:
        return f"NetworkProject {project.name} does not grant"
    raised = replace(claim, level=Level.L1)
    growth = share(charge_of(raised, None) - charge_of(claim, None), ALL)
    for name in (*grants.quotas, *({claim.group} & {*grants.groups})):
        quota = view.quotas.get(name)
        hard = quota.spec.hard if quota and quota.spec else {}
        if growth.keys() & hard.keys() or missing_limits(raised, hard) - missing_limits(claim, hard):
            return f"NetworkQuota {name} limits"
    return None
