"""The leader's loop that reports where admission cannot keep `policy.batchPods` within the projects' grants.

The webhook exempts each new pod of a project without L2 from the selectors, with an annotation. A pod lacks it if it
is older than that rule or was admitted while L2 was granted, and the controller's account may not edit pods. Nor does
the webhook see a changed label that its configuration does not name. And when a selector is removed, its running pods
return to a level on which they were never judged.
"""

from __future__ import annotations

import asyncio
import json

from netqos.cluster.api.client import ApiError
from netqos.cluster.model.documents import sequence, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.resources import VALIDATING_WEBHOOKS
from netqos.cluster.quota.project_quotas import members
from netqos.cluster.state.context import Context
from netqos.koordinator.annotations import L2_NOT_GRANTED, NET_QOS_CLASS

_PERIOD_S = 10.0


async def run(context: Context) -> None:
    """Write Events, until cancelled."""
    while True:
        _report_ungranted_pods(context)
        if context.settings.batch_pods:
            await _report_unreviewed_labels(context)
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


async def _report_unreviewed_labels(context: Context) -> None:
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
        key
        for key in sorted(context.settings.batch_label_keys)
        if any(json.dumps(key) not in condition for condition in conditions)
    ]
    if missing:
        context.report(
            "WebhookOutdated",
            f"the webhooks do not see changes of {', '.join(missing)}, so such a label can move a running pod past "
            f"its project's grants and quotas (apply the output of {NAME} manifests --config FILE)",
        )
