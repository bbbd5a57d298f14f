"""The choices that differ between installations."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import EXEMPT_NAMESPACES, NAME
from netqos.cluster.model.resources import (
    DOMAINS,
    MUTATING_WEBHOOKS,
    POLICIES,
    PROJECTS,
    QUOTAS,
    VALIDATING_WEBHOOKS,
)
from netqos.model.labels import LabelSelector
from netqos.settings.values import DEFAULT_NAMESPACE

PLURALS = tuple(resource.plural for resource in (POLICIES, PROJECTS, QUOTAS, DOMAINS))
ADMISSION = "admissionregistration.k8s.io/v1"
WEBHOOK_PLURALS = (MUTATING_WEBHOOKS.plural, VALIDATING_WEBHOOKS.plural)
NAMESPACE_NAME = "kubernetes.io/metadata.name"
"""The label in which the API server keeps a namespace's name."""


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class CustomResource:
    """A declared workload kind, such as `mpijobs` in the API group `kubeflow.org`."""

    group: str
    plural: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Installation:
    """Where the controller runs and which requests it sees.

    Without `webhook_url`, the API server calls the Service. `namespace` is exempt even if it is not listed, so that the
    webhook never blocks its own pods. With `fails_open`, a request passes if the controller does not answer.
    `batch_pods` are the selectors of `policy.batchPods`. A pod that begins or ceases to match one needs a review.
    """

    namespace: str = DEFAULT_NAMESPACE
    webhook_url: str | None = None
    exempt_namespaces: tuple[str, ...] = EXEMPT_NAMESPACES
    custom_resources: tuple[CustomResource, ...] = ()
    fails_open: bool = False
    batch_pods: tuple[LabelSelector, ...] = ()

    def exempt_requirement(self, operator: str) -> Json:
        """Build the requirement of a namespace selector that is `In` or `NotIn` the exempt namespaces."""
        names = list(dict.fromkeys((self.namespace, *self.exempt_namespaces)))
        return {"key": NAMESPACE_NAME, "operator": operator, "values": names}


def document(api_version: str, kind: str, name: str, namespace: str | None = None, **fields: Any) -> Json:
    """Build an object with the controller's labels."""
    labels = {"app.kubernetes.io/name": NAME, "app.kubernetes.io/part-of": "netqos"}
    metadata = {"name": name, **({"namespace": namespace} if namespace else {}), "labels": labels}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}
