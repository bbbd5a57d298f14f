"""The pods are admitted by an API server that restricts the system priority classes as GKE does."""

from __future__ import annotations

import pytest

from testbed.apiserver.client import ApiError
from testbed.apiserver.kube import CORE, pods_path
from testbed.manifests import by_name, helm, kustomize
from testbed.waiting import wait_until


def is_admitted(api, namespace, workload):
    pod = {"metadata": {"name": "netqos"}, "spec": workload["spec"]["template"]["spec"]}
    try:
        api.create(pods_path(namespace), pod, dryRun="All")
    except ApiError as problem:
        if "insufficient quota to match these scopes" not in str(problem):
            raise
        return False
    return True


def test_the_quota_gets_critical_pods_admitted(bare_kube, renderer):
    api = bare_kube.api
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
        quota = objects["ResourceQuota", key[1]]
        assert quota["metadata"]["namespace"] == namespace
        # Other tests install netqos on this server, and the admission plugin may still remember their quotas.
        namespace = quota["metadata"]["namespace"] = bare_kube.create_namespace(f"critical-{namespace}")
        assert not is_admitted(api, namespace, workload)
        api.create(f"{CORE}/namespaces/{namespace}/resourcequotas", quota)
        # The admission plugin caches a namespace's lack of quotas for up to 30 s.
        wait_until(lambda namespace=namespace, workload=workload: is_admitted(api, namespace, workload))


@pytest.mark.parametrize(
    "values", [{"resourceQuota": False}, {"priorityClassName": ""}, {"priorityClassName": "high"}]
)
def test_no_quota_when_it_is_switched_off_or_the_class_needs_none(values, renderer):
    assert ("ResourceQuota", "netqos") not in by_name(helm(renderer, "netqos-system", values))
