"""Read whether a pod's owner forbids its eviction, and whether a workload would replace an evicted pod."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from netqos.cluster.model import resources
from netqos.cluster.model.documents import count, dig, sequence, text
from netqos.cluster.model.keys import EVICT_ANNOTATION
from netqos.cluster.model.resources import Resource

_OPT_OUTS: dict[str, Callable[[str], bool]] = {
    EVICT_ANNOTATION: lambda value: value == "false",
    "cluster-autoscaler.kubernetes.io/safe-to-evict": lambda value: value in {"false", "on-completion"},
    "karpenter.sh/do-not-disrupt": lambda value: value != "false",  # "true", or a duration
    "karpenter.sh/do-not-evict": lambda value: value != "false",
    "descheduler.alpha.kubernetes.io/prefer-no-eviction": lambda _value: True,
    "scheduling.koordinator.sh/eviction-cost": lambda value: value == str(2**31 - 1),
}
_REPLICATED = (resources.REPLICA_SETS, resources.REPLICATION_CONTROLLERS, resources.STATEFUL_SETS)
_DEFAULT_BACKOFF_LIMIT = 6


def allows_eviction(annotations: Mapping[str, object]) -> bool:
    """Return whether a pod has none of the annotations that keep netqos or another tool from evicting it."""
    return not any(
        key in annotations and forbids(str(annotations[key]).lower()) for key, forbids in _OPT_OUTS.items()
    )


def replaces_evicted_pods(document: object, resource: Resource) -> bool:
    """Return whether a workload is certain to replace one of its pods. Declared kinds are not."""
    return _job_survives_eviction(document) if resource == resources.JOBS else resource in _REPLICATED


def _job_survives_eviction(job: object) -> bool:
    """Follow the Job controller, for which an evicted pod has failed with the condition DisruptionTarget."""
    for rule in sequence(job, "spec", "podFailurePolicy", "rules"):
        action = text(rule, "action")
        if action not in {"Ignore", "Count"}:
            return False  # The rule may match the exit code of the evicted pod.
        if any(
            text(condition, "type") == "DisruptionTarget" and text(condition, "status") in {"", "True"}
            for condition in sequence(rule, "onPodConditions")
        ):
            if action == "Ignore":
                return True
            break
    if dig(job, "spec", "backoffLimitPerIndex") is not None:
        return False  # The Job's status does not have the failures of each index.
    limit = count(job, "spec", "backoffLimit")
    failed = (
        (count(job, "status", "failed") or 0)
        + (count(job, "status", "terminating") or 0)
        + len(sequence(job, "status", "uncountedTerminatedPods", "failed"))
    )
    return failed < (_DEFAULT_BACKOFF_LIMIT if limit is None else limit)
