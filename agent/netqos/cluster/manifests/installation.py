"""The names of the installed objects, and the choices that differ between installations."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

Document = dict[str, Any]

GROUP = "netqos.koordinator.sh"
VERSION = "v1alpha1"
NAME = "netqos-controller"
SECRET = "netqos-controller-tls"  # noqa: S105 the name of an object
PLURALS = ("nodenetworkpolicies", "networkprojects", "networkquotas", "networkdomains")
PROJECT_LABEL = f"{GROUP}/project"
ADMISSION = "admissionregistration.k8s.io/v1"

DEFAULT_NAMESPACE = "netqos-system"
SYSTEM_NAMESPACES = ("kube-system", "koordinator-system", "calico-system", "tigera-operator", "kube-flannel")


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
    exempt_namespaces: tuple[str, ...] = SYSTEM_NAMESPACES
    custom_resources: tuple[CustomResource, ...] = ()
    fails_open: bool = False


def document(api_version: str, kind: str, name: str, namespace: str | None = None, **fields: Any) -> Document:
    """Build an object with the controller's labels."""
    labels = {"app.kubernetes.io/name": NAME, "app.kubernetes.io/part-of": "netqos"}
    metadata = {"name": name, **({"namespace": namespace} if namespace else {}), "labels": labels}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}
