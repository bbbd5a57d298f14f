"""The choices that differ between installations."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from netqos.cluster.model.documents import Json
from netqos.cluster.model.keys import EXEMPT_NAMESPACES, NAME
from netqos.cluster.model.resources import DOMAINS, POLICIES, PROJECTS, QUOTAS

PLURALS = tuple(one.plural for one in (POLICIES, PROJECTS, QUOTAS, DOMAINS))
ADMISSION = "admissionregistration.k8s.io/v1"
DEFAULT_NAMESPACE = "netqos-system"


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class CustomResource:
    """A declared workload kind, such as `mpijobs` in the API group `kubeflow.org`."""

    group: str
    plural: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Installation:
    """Where the controller runs and which requests it sees.

    Without `webhook_url`, the API server calls the Service. `namespace` is exempt even if it is not listed, so that the
    webhook never blocks its own pods. With `fails_open`, no request waits for a controller that is down.
    """

    namespace: str = DEFAULT_NAMESPACE
    webhook_url: str | None = None
    exempt_namespaces: tuple[str, ...] = EXEMPT_NAMESPACES
    custom_resources: tuple[CustomResource, ...] = ()
    fails_open: bool = False


def document(api_version: str, kind: str, name: str, namespace: str | None = None, **fields: Any) -> Json:
    """Build an object with the controller's labels."""
    labels = {"app.kubernetes.io/name": NAME, "app.kubernetes.io/part-of": "netqos"}
    metadata = {"name": name, **({"namespace": namespace} if namespace else {}), "labels": labels}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}
