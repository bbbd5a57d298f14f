"""Builders for the objects of one test, which are deleted together at its end."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Mapping, Sequence

from netqos.cluster.model.keys import GROUP, PROJECT_LABEL, VERSION
from testbed.apiserver.client import Api, ApiError, Document
from testbed.apiserver.crds import CRDS, is_served
from testbed.apiserver.kube import BINDINGS, NODES, NODESLOS, RBAC, pods_path
from testbed.cluster.plane import DOMAINS, POLICIES, PROJECTS, QUOTAS, Plane
from testbed.waiting import wait_until

Texts = Mapping[str, str]

_WORKLOADS = {
    "/apis/autoscaling/v2": ["horizontalpodautoscalers"],
    "/apis/batch/v1": ["cronjobs", "jobs"],
    "/apis/apps/v1": ["deployments", "replicasets", "statefulsets", "daemonsets"],
    "/apis/policy/v1": ["poddisruptionbudgets"],
    "/api/v1": ["replicationcontrollers", "pods"],
}
_numbers = itertools.count(1)


def template(
    *,
    egress: str | None = None,
    ingress: str | None = None,
    annotations: Texts | None = None,
    labels: Texts | None = None,
    **spec: object,
) -> Document:
    """Build a pod template with these limits. Further keywords are fields of the pod's spec."""
    limits = {"koordinator.sh/egress-bandwidth": egress, "koordinator.sh/ingress-bandwidth": ingress}
    annotated = {**{key: value for key, value in limits.items() if value}, **(annotations or {})}
    return {
        "metadata": {"annotations": annotated, "labels": dict(labels or {})},
        "spec": {"containers": [{"name": "main", "image": "example.org/none:1"}], **spec},
    }


def pod(name: str, **fields: object) -> Document:
    """Build a pod from the keywords of `template`."""
    built = template(**fields)
    return {**built, "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, **built["metadata"]}}


def deployment(name: str, replicas: int, *, strategy: Document | None = None, **fields: object) -> Document:
    """Build a Deployment from the keywords of `template`."""
    built = template(**fields)
    built["metadata"]["labels"]["app"] = name
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": built}
    spec["strategy"] = strategy or {}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def deployments_path(namespace: str, name: str = "") -> str:
    return f"/apis/apps/v1/namespaces/{namespace}/deployments" + (f"/{name}" if name else "")


def condition(document: Document, kind: str) -> Document:
    """Return a status condition, or an empty one."""
    conditions = document.get("status", {}).get("conditions") or []  # a new CRD has null
    return next((candidate for candidate in conditions if candidate["type"] == kind), {})


class Objects:
    """Creates objects as the administrator. Names are used as given; `unique` makes one that no other test had."""

    def __init__(self, plane: Plane) -> None:
        self.plane = plane
        self.api = plane.api
        self._paths: list[str] = []
        self._namespaces: list[str] = []
        self._users: list[Api] = []

    def close(self) -> None:
        """Delete everything. Namespaces are only emptied, because no controller would finalize them."""
        for namespace in self._namespaces:
            for prefix, plurals in _WORKLOADS.items():
                for plural in plurals:
                    path = f"{prefix}/namespaces/{namespace}/{plural}"
                    self.api.delete_collection(path, gracePeriodSeconds=0, propagationPolicy="Background")
        # Projects first, since a bound quota cannot be deleted.
        for path in sorted(self._paths, key=lambda object_path: object_path.startswith(QUOTAS)):
            with contextlib.suppress(ApiError):
                self.api.delete(path)
        for user in self._users:
            user.close()

    @staticmethod
    def unique(stem: str) -> str:
        return f"{stem}-{next(_numbers)}"

    def create(self, collection: str, body: Document) -> Document:
        """Create any object, and delete it at the end."""
        created = self.api.create(collection, body)
        self._paths.append(f"{collection}/{created['metadata']['name']}")
        return created

    def namespace(self, project: str | None = None) -> str:
        """Create a namespace, in a project if one is given, and return its name."""
        name = self.unique(project or "plain")
        labels = {PROJECT_LABEL: project} if project else {}
        self.api.create("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        self._namespaces.append(name)
        return name

    def project(self, name: str, *, defaults: Document | None = None, **grants: object) -> Document:
        return self._own(PROJECTS, "NetworkProject", name, {"grants": grants, "defaults": defaults or {}})

    def quota(self, name: str, hard: Document, *, scope: str = "Shared", **spec: object) -> Document:
        return self._own(QUOTAS, "NetworkQuota", name, {"scope": scope, "hard": hard, **spec})

    def policy(self, name: str, labels: Texts, **spec: object) -> Document:
        spec = {"nodeSelector": {"matchLabels": dict(labels)}, **spec}
        return self._own(POLICIES, "NodeNetworkPolicy", name, spec)

    def domain(self, name: str, labels: Texts, **spec: object) -> Document:
        spec = {"nodeSelector": {"matchLabels": dict(labels)}, **spec}
        return self._own(DOMAINS, "NetworkDomain", name, spec)

    def node(
        self,
        name: str,
        *,
        bandwidth: str | None = None,
        labels: Texts | None = None,
        taints: Sequence[Document] = (),
    ) -> Document:
        """Create a Node that is ready and has room for 250 pods."""
        room = {"cpu": "64", "memory": "256Gi", "pods": "250"}
        meta = {
            "name": name,
            "labels": {"kubernetes.io/hostname": name, **(labels or {})},
            "annotations": {"node.koordinator.sh/network-bandwidth": bandwidth} if bandwidth else {},
        }
        status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
        self._paths.append(f"{NODESLOS}/{name}")
        return self.create(NODES, {"metadata": meta, "spec": {"taints": list(taints)}, "status": status})

    def custom_kind(
        self, api_version: str, kind: str, *, scope: str = "Namespaced", **version: object
    ) -> str:
        """Install a CRD that takes any content, and return its collection over all namespaces."""
        (group, name) = api_version.split("/")
        plural = f"{kind.lower()}s"
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": name, "served": True, "storage": True, "schema": schema, **version}]
        spec = {
            "group": group,
            "scope": scope,
            "names": {"plural": plural, "kind": kind},
            "versions": versions,
        }
        crd = f"{CRDS}/{plural}.{group}"
        # An earlier test's CRD of this name outlives its deletion, until the API server has finalized it.
        wait_until(lambda: not self.plane.find(crd))
        self.create(CRDS, {"metadata": {"name": f"{plural}.{group}"}, "spec": spec})
        wait_until(lambda: condition(self.api.get(crd), "Established").get("status") == "True")
        path = f"/apis/{api_version}/{plural}"
        wait_until(lambda: is_served(self.api, path) and self.plane.find(f"/apis/{group}"))
        return path

    def pods(self, namespace: str) -> list[Document]:
        return self.api.get(pods_path(namespace))["items"]

    def user(self, *roles: str, rules: Sequence[Document] = ()) -> Api:
        """Return the client of an untrusted account with these ClusterRoles and cluster-wide rules."""
        name = self.unique("user")
        accounts = "/api/v1/namespaces/default/serviceaccounts"
        self.create(accounts, {"metadata": {"name": name}})
        if rules:
            self.create(f"{RBAC}/clusterroles", {"metadata": {"name": name}, "rules": list(rules)})
        for role in (*roles, *([name] if rules else [])):
            binding = {
                "metadata": {"name": f"{name}-{role}"},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
                "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": "default"}],
            }
            self.create(BINDINGS, binding)
        token = self.api.create(f"{accounts}/{name}/token", {"spec": {}})["status"]["token"]
        self._users.append(self.api.as_user(token))
        return self._users[-1]

    def _own(self, collection: str, kind: str, name: str, spec: Document) -> Document:
        body = {"apiVersion": f"{GROUP}/{VERSION}", "kind": kind, "metadata": {"name": name}, "spec": spec}
        return self.create(collection, body)
