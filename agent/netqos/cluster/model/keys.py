"""The names of the controller's objects, labels, annotations, taints and extended resources."""

from __future__ import annotations

from netqos.koordinator.load import LOAD_KEY
from netqos.kube.pods import ANNOTATIONS, LABELS
from netqos.model.levels import PerDirection

GROUP = "netqos.koordinator.sh"
VERSION = "v1alpha1"
API_VERSION = f"{GROUP}/{VERSION}"

NAME = "netqos-controller"
"""The name of the Service, the leader's Lease, both webhook configurations and the field manager."""
TLS_SECRET = f"{NAME}-tls"
DEFAULT_PROJECT = "default"

MANAGED_BY = "app.kubernetes.io/managed-by"
"""The label, with the value `NAME`, of the Secret and the CapacityQuotas that the controller created."""
PROJECT_LABEL = f"{GROUP}/project"
HEAVY_LABEL = f"{GROUP}/heavy"
TEMPLATE_HASH_LABEL = "pod-template-hash"
"""The label of the pods of a Deployment."""
GROUP_ANNOTATION = f"{GROUP}/group"
EXPIRES_ANNOTATION = f"{GROUP}/expires"
EVICT_ANNOTATION = f"{GROUP}/evict"
LOAD_ANNOTATION = LOAD_KEY

PROTECTED_TAINT = f"{GROUP}/protected"
CONGESTED_TAINT = f"{GROUP}/congested"
STARTUP_TAINT = "startup-taint.cluster-autoscaler.kubernetes.io/netqos"

MBPS = PerDirection(tx=f"{GROUP}/egress-mbps", rx=f"{GROUP}/ingress-mbps")
"""The extended resources, in Mbit/s."""

POD_LABELS = LABELS
POD_ANNOTATIONS = (*ANNOTATIONS, GROUP_ANNOTATION, EXPIRES_ANNOTATION)
"""The keys whose change on a pod needs a review."""

KUBELET_ANNOTATIONS = tuple(f"kubernetes.io/config.{key}" for key in ("mirror", "source", "hash", "seen"))
"""The keys with which a kubelet marks a static pod. They change its level, its cgroup and its place in a domain."""

EXEMPT_NAMESPACES = ("kube-system", "koordinator-system", "calico-system", "tigera-operator", "kube-flannel")
"""The default of `--exempt-namespaces`. The controller's own namespace is always exempt."""
