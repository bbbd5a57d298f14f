"""Which requests wait for the controller. The webhooks point at a port on which nothing listens."""

import pytest

from netqos.cluster.manifests.installation import Installation
from netqos.cluster.manifests.webhooks import webhooks
from netqos.cluster.model.keys import GROUP, PROJECT_LABEL
from testbed.apiserver.kube import pods_path
from testbed.apiserver.launch import Ports
from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.plane import NAMESPACE
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal

BLOCKED = "failed calling webhook"


@pytest.fixture
def dead_url():
    ports = Ports()
    yield f"https://127.0.0.1:{ports.api}"
    ports.release()


def test_a_controller_that_is_down_blocks_only_relevant_changes_in_projects(
    own_controllers, objects, plane, dead_url
):
    api, namespace = plane.api, objects.namespace("shop")
    pods, path = pods_path(namespace), pods_path(namespace, "web")
    wait_until(lambda: not refusal(api.create, pods, pod("probe"), dryRun="All"))
    web = pod("web")
    web["metadata"]["finalizers"] = ["example.org/hold"]
    api.create(pods, web)
    api.create(deployments_path(namespace), deployment("app", 1))
    plane.apply(webhooks(Installation(webhook_url=dead_url)))

    level = {"metadata": {"labels": {"koordinator.sh/qosClass": "SYSTEM"}}}
    wait_until(lambda: BLOCKED in refusal(api.patch, path, level, dryRun="All"))
    assert BLOCKED in refusal(api.create, pods, pod("new"))
    for key in ("koordinator.sh/net-qos-class", "kubernetes.io/egress-bandwidth", f"{GROUP}/expires"):
        for target in (path, f"{path}/status"):
            assert BLOCKED in refusal(api.patch, target, {"metadata": {"annotations": {key: "1"}}})
    assert BLOCKED in refusal(
        api.patch, f"{deployments_path(namespace, 'app')}/scale", {"spec": {"replicas": 9}}
    )

    api.patch(f"{path}/status", {"metadata": {"annotations": {"cni.projectcalico.org/podIP": "10.0.0.1/32"}}})
    api.patch(f"{path}/status", {"status": {"phase": "Running"}})
    api.delete(path)
    api.patch(path, {"metadata": {"finalizers": None}})
    assert plane.find(path) is None
    api.create(pods_path(objects.namespace()), pod("unlabelled"))
    for exempt in ("kube-system", NAMESPACE):
        api.patch(f"/api/v1/namespaces/{exempt}", {"metadata": {"labels": {PROJECT_LABEL: "shop"}}})
        problem = refusal(api.create, pods_path(exempt), pod("exempt"), dryRun="All")
        api.patch(f"/api/v1/namespaces/{exempt}", {"metadata": {"labels": {PROJECT_LABEL: None}}})
        assert not problem

    plane.apply(webhooks(Installation(webhook_url=dead_url, fails_open=True)))
    wait_until(lambda: not refusal(api.create, pods, pod("new")))


def test_no_webhook_matches_leases_nodes_or_a_wildcard():
    rules = [
        rule
        for configuration in webhooks(Installation())
        for hook in configuration["webhooks"]
        for rule in hook["rules"]
    ]
    names = {name for rule in rules for name in (*rule["apiGroups"], *rule["resources"])}
    assert "pods" in names
    assert [name for name in names if "*" in name or name.startswith(("leases", "nodes"))] == []
