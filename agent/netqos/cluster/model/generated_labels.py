"""The labels that Kubernetes gives a workload's pods although its template lacks them.

`policy.batchPods` can select such a label. A CronJob's template has no `job-name`, for example, but each of its pods
has. The template must be judged and charged in the level of those pods.
"""

from __future__ import annotations

from netqos.cluster.model import resources
from netqos.cluster.model.documents import Json, mapping
from netqos.cluster.model.keys import TEMPLATE_HASH_LABEL
from netqos.cluster.model.resources import Resource

_UNKNOWN_VALUE = "?"
"""No selector can name this value, so it meets `Exists` and `NotIn`, but never `In`."""

_REVISION = "controller-revision-hash"

# A Job is not listed, because the API server adds its labels to the template before validation.
_KEYS = {
    resources.CRON_JOBS: (
        "job-name",
        "controller-uid",
        "batch.kubernetes.io/job-name",
        "batch.kubernetes.io/controller-uid",
    ),
    resources.DEPLOYMENTS: (TEMPLATE_HASH_LABEL,),
    resources.STATEFUL_SETS: (
        _REVISION,
        "statefulset.kubernetes.io/pod-name",
        "apps.kubernetes.io/pod-index",
    ),
    resources.DAEMON_SETS: (_REVISION, "pod-template-generation"),
}


def with_generated_labels(template: Json, resource: Resource) -> Json:
    """Return a template with the label keys that all of its pods will have."""
    if resource not in _KEYS:
        return template
    metadata = mapping(template, "metadata")
    labels = dict.fromkeys(_KEYS[resource], _UNKNOWN_VALUE) | mapping(metadata, "labels")
    return {**template, "metadata": {**metadata, "labels": labels}}
