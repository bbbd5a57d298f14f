"""The pods are admitted by an API server that restricts the system priority classes as GKE does."""

from __future__ import annotations

import json

import pytest

from tests.apiserver.client import ApiError
from tests.apiserver.kube import CORE, pods_path
from tests.kube.manifests import by_name, helm, kustomize
from tests.waiting import wait_until

CRITICAL = {
    "scopeName": "PriorityClass",
    "operator": "In",
    "values": ["system-node-critical", "system-cluster-critical"],
}
QUOTA_PLUGIN = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "ResourceQuotaConfiguration",
    "limitedResources": [{"resource": "pods", "matchScopes": [CRITICAL]}],
}
ADMISSION = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AdmissionConfiguration",
    "plugins": [{"name": "ResourceQuota", "configuration": QUOTA_PLUGIN}],
}


def is_admitted(api, namespace, workload):
    pod = {"metadata": {"name": "netqos"}, "spec": workload["spec"]["template"]["spec"]}
    try:
        api.create(pods_path(namespace), pod, dryRun="All")
    except ApiError as problem:
        if "insufficient quota to match these scopes" not in str(problem):
            raise
        return False
    return True


@pytest.mark.timeout(180)
def test_the_quota_gets_critical_pods_admitted(start_apiserver, renderer, tmp_path):
    admission = tmp_path / "admission.json"
    admission.write_text(json.dumps(ADMISSION))
    api = start_apiserver(f"--admission-control-config-file={admission}", crd=False).admin
    agent, controller = ("DaemonSet", "netqos"), ("Deployment", "netqos-controller")
    for key, documents in (
        (agent, kustomize(renderer, "plain")),
        (agent, kustomize(renderer, "koordinator")),
        (agent, helm(renderer, "default-class")),
        (agent, helm(renderer, "other-class", {"priorityClassName": "system-cluster-critical"})),
        (controller, helm(renderer, "controller", {"controller": {"enabled": True}})),
    ):
        objects = by_name(documents)
        workload = objects[key]
        namespace = workload["metadata"]["namespace"]
        api.create(f"{CORE}/namespaces", {"metadata": {"name": namespace}})
        assert not is_admitted(api, namespace, workload)
        api.create(f"{CORE}/namespaces/{namespace}/resourcequotas", objects["ResourceQuota", key[1]])
        # The admission plugin caches a namespace's lack of quotas for up to 30 s.
        wait_until(lambda namespace=namespace, workload=workload: is_admitted(api, namespace, workload), 60)


@pytest.mark.parametrize(
    "values", [{"resourceQuota": False}, {"priorityClassName": ""}, {"priorityClassName": "high"}]
)
def test_no_quota_when_it_is_switched_off_or_the_class_needs_none(values, renderer):
    assert ("ResourceQuota", "netqos") not in by_name(helm(renderer, "netqos-system", values))
