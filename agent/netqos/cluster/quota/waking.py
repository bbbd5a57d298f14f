"""Warn of a workload at 0 replicas that has no room to start, because its HPA's `maxReplicas` counts from then on."""

from __future__ import annotations

from dataclasses import replace

from netqos.cluster.ledgers.ledger import check
from netqos.cluster.model.workloads import Workload
from netqos.cluster.quota.changes import measure
from netqos.cluster.quota.charges import share
from netqos.cluster.quota.pending import PendingPods
from netqos.cluster.quota.project_quotas import ProjectQuotas
from netqos.cluster.quota.writes import Write
from netqos.cluster.state.context import Context


def check_waking(context: Context, write: Write, quotas: ProjectQuotas, pending: PendingPods) -> str | None:
    """Return a warning if scaling the written workload from 0 to 1 would be refused now."""
    asleep = write.new
    if not isinstance(asleep, Workload) or not write.new_autoscalers or not asleep.parts:
        return None
    if asleep.parts[0].replicas:
        return None
    waking = replace(write, old=asleep, new=asleep.scaled_to(1), old_autoscalers=write.new_autoscalers)
    change = measure(context, waking, quotas, pending)
    for quota in quotas.bound:
        asked = share(change.growth, quota.group)
        if refusal := check({quota.title: quota.spec.hard}, asked=asked, used=quota.ledger.watched().total()):
            return (
                f"{asleep.kind} {asleep.name} could not start from 0 replicas: {refusal} ({change.note}); "
                "lower maxReplicas, which is maxReplicaCount in KEDA"
            )
    return None
