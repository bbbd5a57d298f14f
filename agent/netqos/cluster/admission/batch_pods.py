"""The leader's loop that reports where admission cannot keep `policy.batchPods` within the projects' grants and quotas.

The webhook exempts each new pod of a project without L2 from the selectors, with an annotation. A pod lacks it if it
is older than that rule or was admitted while L2 was granted, and the controller's account may not edit pods. Nor does
the webhook see a pod begin to match a selector that its configuration does not have. When a selector is removed, its
running pods return to a level on which they were never judged. And a new selector can move a workload to L2, where a
quota requires a limit that the workload lacks.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator

from netqos.cluster.api.client import ApiError
from netqos.cluster.model.documents import sequence, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.match_conditions import match_changed
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import VALIDATING_WEBHOOKS
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.project_quotas import ProjectQuotas, members, quotas_of
from netqos.cluster.state.context import Context
from netqos.koordinator.annotations import L2_NOT_GRANTED, NET_QOS_CLASS
from netqos.model.labels import format_selector

_PERIOD_S = 10.0


async def run(context: Context) -> None:
    """Write Events, until cancelled."""
    while True:
        _report_ungranted_pods(context)
        if context.settings.batch_pods:
            _report_missing_limits(context)
            await _report_unreviewed_selectors(context)
        await asyncio.sleep(_PERIOD_S)


def _report_ungranted_pods(context: Context) -> None:
    view = context.view
    for name, namespaces in members(context).items():
        project = view.projects.get(name)
        if project is None or project.spec is None:
            continue
        for namespace in filter(None, map(view.namespaces.get, namespaces)):
            claims = [
                pod.claim
                for pod in view.pods_by_namespace.get(namespace.name)
                if not pod.claim.has_own_level and pod.claim.level not in project.spec.grants.levels
            ]
            if levels := {claim.level.name.lower() for claim in claims if claim.unmatched_level is None}:
                message = (
                    f"running pods that choose no level are in {' and '.join(sorted(levels))}, which NetworkProject "
                    f"{name} does not grant, for example because a selector of policy.batchPods was removed "
                    f"(restore the selector, grant the level, or set their annotation {NET_QOS_CLASS})"
                )
                context.events.emit(namespace.ref, "PodLevelNotGranted", message, is_warning=True)
            if any(claim.unmatched_level is not None for claim in claims):
                message = (
                    f"policy.batchPods puts running pods in l2, which NetworkProject {name} does not grant "
                    "(recreate those pods, or run "
                    f"kubectl annotate pods --all --overwrite -n {namespace.name} {L2_NOT_GRANTED}=true)"
                )
                context.events.emit(namespace.ref, "BatchLevelNotGranted", message, is_warning=True)


def _report_missing_limits(context: Context) -> None:
    view = context.view
    for name, namespaces in members(context).items():
        quotas = quotas_of(context, view.projects.get(name))
        if quotas is None or not any(
            key.startswith("l2.") for quota in quotas.bound for key in quota.spec.hard
        ):
            continue
        for namespace in filter(None, map(view.namespaces.get, namespaces)):
            tree = OwnerTree(view, namespace.name, quotas.defaults, time.time())
            if message := min(_missing_limits(tree, quotas), default=None):
                context.events.emit(namespace.ref, "DefaultLevelNeedsLimit", message, is_warning=True)


def _missing_limits(tree: OwnerTree, quotas: ProjectQuotas) -> Iterator[str]:
    """Describe each workload, and each pod of an operator, whose next pod is refused because of a selector."""
    for top in tree.tops():
        if isinstance(top, Pod):
            subject = f"the successor of pod {top.name} is"
            claims = [top.claim.with_defaults(quotas.defaults)] if top.owner else []
        else:
            subject = f"new pods of {top.kind} {top.name} are"
            claims = [] if top.is_stopped else [tree.claim_of(part) for part in top.parts]
        for claim in filter(quotas.limits_needed_by_selector, claims):
            yield f"{subject} refused: {quotas.check_claim(claim, None)}, or give the project a default"


async def _report_unreviewed_selectors(context: Context) -> None:
    try:
        configuration = await context.home.find(VALIDATING_WEBHOOKS.path(NAME))
    except ApiError:
        return  # The watches report an unreachable API server.
    conditions = [
        text(condition, "expression")
        for webhook in sequence(configuration, "webhooks")
        for condition in sequence(webhook, "matchConditions")
    ]
    # An API server that is too old for match conditions drops them, and sends every update.
    missing = [
        f'"{format_selector(selector)}"'
        for selector in context.settings.batch_pods
        if any(match_changed(selector) not in condition for condition in conditions)
    ]
    if missing:
        context.report(
            "WebhookOutdated",
            f"the webhooks lack the selectors {', '.join(missing)}, so a label can move a running pod past "
            f"its project's grants and quotas (apply the output of {NAME} manifests --config FILE)",
        )
