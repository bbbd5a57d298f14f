"""Stored objects of every kind, and the requests on them that ask netqos for nothing new."""

from __future__ import annotations

import copy

from netqos.cluster.admission.size import MAX_ENTRIES
from netqos.cluster.model.keys import EXPIRES_ANNOTATION
from netqos.cluster.model.resources import HPAS, PODS
from netqos.cluster.model.workloads import BUILT_IN_KINDS
from testbed.apiserver.client import APPLY, JSON, MERGE
from tests.cluster.admission.calls import CLASS, EGRESS, INGRESS, LEVEL, RULES, rule, toleration
from tests.cluster.quota.sequences import autoscaler, workload

KINDS = {resource.kind: resource for resource in (PODS, *(kind.resource for kind in BUILT_IN_KINDS))}
STRATEGIC, JSON_PATCH = "application/strategic-merge-patch+json", "application/json-patch+json"
CONNECTIONS = ("log", "exec", "attach", "portforward", "proxy")
CONTAINER = {"name": "main", "image": "none", "resources": {"requests": {"cpu": "1"}}}

CONTENTS = {
    "unlimited": {},
    "limited": {"egress": "200M", "ingress": "200M"},
    # The controller refuses a new object for each of the following fields.
    "forbidden": {
        "egress": "fast",
        "ingress": "200M",
        "annotations": {
            LEVEL: "l0",
            EXPIRES_ANNOTATION: "soon",
            "kubernetes.io/config.seen": "x",
            **rule("l0"),
        },
        "hostNetwork": True,
        "tolerations": [{"operator": "Exists"}],
    },
    "oversized": {"nodeSelector": {f"k{number}": "" for number in range(MAX_ENTRIES)}},
}


def manifest(kind, name, content):
    stand_in = "ReplicaSet" if kind in {"DaemonSet", "ReplicationController"} else kind
    body = workload(stand_in, name, 2, None, containers=[CONTAINER], **CONTENTS[content])
    if kind == "DaemonSet":
        del body["spec"]["replicas"]
    elif kind == "ReplicationController":
        body["spec"]["selector"] = body["spec"]["selector"]["matchLabels"]
    return {**body, "apiVersion": KINDS[kind].api_version, "kind": kind}


def requests_on(body, content, namespace, *, may_add_pods):
    """Yield the name, method, path, body and content type of each request."""
    kind, name = body["kind"], body["metadata"]["name"]
    path = KINDS[kind].path(name, namespace)
    for label, patch in _pod_edits(content):
        for key in {"Pod": [], "CronJob": ["template", "spec", "jobTemplate", "spec"]}.get(
            kind, ["template", "spec"]
        ):
            patch = {key: patch}  # noqa: PLW2901 nests the patch
        yield label, "PATCH", path, patch, MERGE
    relabelled = copy.deepcopy(body)
    relabelled["metadata"].setdefault("labels", {})["example.org/team"] = "a"
    finalizer = [{"op": "add", "path": "/metadata/finalizers", "value": ["example.org/keep"]}]
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "a"}
    yield "get", "GET", path, None, JSON
    yield "replace", "PUT", path, relabelled, JSON
    yield "apply", "PATCH", path, relabelled, APPLY
    yield "finalizer", "PATCH", path, finalizer, JSON_PATCH
    yield "status", "PATCH", f"{path}/status", {"status": {"conditions": []}}, STRATEGIC
    yield "replace status", "PUT", f"{path}/status", relabelled, JSON
    yield "delete", "DELETE", path, None, JSON
    if content != "oversized":
        yield "owner", "PATCH", path, {"metadata": {"ownerReferences": [owner]}}, MERGE
    if kind == "Pod":
        yield from _pod_requests(path, name, namespace)
    else:
        yield from _scaling_requests(body, path, namespace, 9 if may_add_pods else 1)


def _pod_edits(content):
    guaranteed = {key: {"cpu": "1", "memory": "1Gi"} for key in ("requests", "limits")}
    yield "image", {"spec": {"containers": [CONTAINER | {"image": "new"}]}}
    if content == "oversized":
        return
    yield "restart", {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": "now"}}}
    yield "resources", {"spec": {"containers": [CONTAINER | {"resources": guaranteed}]}}
    yield "ordinary node", {"spec": {"nodeName": "ordinary"}}
    if content != "unlimited":
        yield "lower limit", {"metadata": {"annotations": {INGRESS: "100M"}}}
    if content == "forbidden":
        yield "no rule", {"metadata": {"annotations": {RULES: None}}}
        yield "no invalid limit", {"metadata": {"annotations": {EGRESS: None}}}
        yield "same level by label", {"metadata": {"annotations": {LEVEL: None}, "labels": {CLASS: "SYSTEM"}}}
        yield "narrower toleration", {"spec": {"tolerations": [toleration("fast")]}}
        yield "pod network", {"spec": {"hostNetwork": False}}
    else:
        yield "same level by annotation", {"metadata": {"annotations": {LEVEL: "l1"}}}


def _pod_requests(path, name, namespace):
    resize = [{"op": "replace", "path": "/spec/containers/0/resources", "value": {"requests": {"cpu": "2"}}}]
    debug = {"spec": {"ephemeralContainers": [{"name": "debug", "image": "none"}]}}
    binding = {"metadata": {"name": name}, "target": {"name": "ordinary"}}
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    yield "deadline", "PATCH", path, {"spec": {"activeDeadlineSeconds": 60}}, STRATEGIC
    yield "finish", "PATCH", f"{path}/status", {"status": {"phase": "Failed"}}, MERGE
    yield "resize", "PATCH", f"{path}/resize", resize, JSON_PATCH
    yield "debug", "PATCH", f"{path}/ephemeralcontainers", debug, STRATEGIC
    yield "bind", "POST", f"{path}/binding", binding, JSON
    yield "bind by collection", "POST", f"/api/v1/namespaces/{namespace}/bindings", binding, JSON
    yield "evict", "POST", f"{path}/eviction", eviction, JSON
    for subresource in CONNECTIONS:  # The pod has no node or address, so these end in the API server.
        yield subresource, "GET", f"{path}/{subresource}", None, JSON


def _scaling_requests(body, path, namespace, replicas):
    kind, name = body["kind"], body["metadata"]["name"]
    if "replicas" in body["spec"]:
        scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": name}}
        yield "replicas", "PATCH", path, {"spec": {"replicas": replicas}}, MERGE
        yield "scale", "PATCH", f"{path}/scale", {"spec": {"replicas": replicas}}, MERGE
        yield "scale to zero", "PUT", f"{path}/scale", scale, JSON
    else:
        replicas = 20  # No HPA can scale these kinds.
        yield "suspend", "PATCH", path, {"spec": {"suspend": True}}, MERGE
    yield (
        "autoscale",
        "POST",
        HPAS.path(namespace=namespace),
        autoscaler(body["apiVersion"], kind, name, replicas),
        JSON,
    )
