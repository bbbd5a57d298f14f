"""Credentials of netqosd's pods, with the shipped rights and admission policy for `kubernetes.publishLoad`."""

from __future__ import annotations

from pathlib import Path

import yaml

from testbed.apiserver.kube import pods_path
from testbed.apiserver.launch import write_kubeconfig
from testbed.cluster.objects import Objects, pod
from testbed.cluster.plane import NAMESPACE
from testbed.manifests import DAEMONSET


def agent_token(objects: Objects, node: str) -> str:
    """Create a pod of the DaemonSet's account on an existing Node, and return the token that it would be given."""
    files = ("components/publish-load/generated.yaml", "base/serviceaccount.yaml", "base/rbac.yaml")
    for file in files:
        for document in yaml.safe_load_all((DAEMONSET / file).read_text(encoding="utf-8")):
            if document["kind"] == "ServiceAccount":
                document["metadata"]["namespace"] = NAMESPACE
            for subject in document.get("subjects", ()):
                subject["namespace"] = NAMESPACE
            objects.plane.apply([document])
    body = pod(
        objects.unique("netqos"), nodeName=node, serviceAccountName="netqos", terminationGracePeriodSeconds=0
    )
    meta = objects.create(pods_path(NAMESPACE), body)["metadata"]
    bound = {"apiVersion": "v1", "kind": "Pod", "name": meta["name"], "uid": meta["uid"]}
    path = f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/netqos/token"
    return objects.api.create(path, {"spec": {"boundObjectRef": bound}})["status"]["token"]


def agent_kubeconfig(objects: Objects, node: str) -> Path:
    """Write a kubeconfig with `agent_token`."""
    path = objects.plane.folder / f"agent-{node}.kubeconfig"
    return write_kubeconfig(path, objects.api.url, objects.api.ca_file, token=agent_token(objects, node))
