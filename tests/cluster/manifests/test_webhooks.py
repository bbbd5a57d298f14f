"""Which requests wait for the controller. The webhooks point at a port on which nothing listens."""

import pytest
import yaml

from netqos.cluster.manifests.installation import Installation
from netqos.cluster.manifests.webhooks import webhooks
from netqos.cluster.model.keys import GROUP, PROJECT_LABEL
from netqos.cluster.runtime.main import main
from testbed.apiserver.kube import pods_path
from testbed.apiserver.launch import Ports
from testbed.cluster.objects import condition, deployment, deployments_path, pod
from testbed.cluster.plane import NAMESPACE
from testbed.cluster.quotas import tenant
from testbed.waiting import wait_until
from tests.cluster.admission.calls import LEVEL, refusal_if_any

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
    wait_until(lambda: not refusal_if_any(api.create, pods, pod("probe"), dryRun="All"))
    web = pod("web")
    web["metadata"]["finalizers"] = ["example.org/hold"]
    api.create(pods, web)
    api.create(deployments_path(namespace), deployment("app", 1))
    plane.apply(webhooks(Installation(webhook_url=dead_url)))

    level = {"metadata": {"labels": {"koordinator.sh/qosClass": "SYSTEM"}}}
    wait_until(lambda: BLOCKED in refusal_if_any(api.patch, path, level, dryRun="All"))
    assert BLOCKED in refusal_if_any(api.create, pods, pod("new"))
    for key in ("koordinator.sh/net-qos-class", "kubernetes.io/egress-bandwidth", f"{GROUP}/expires"):
        for target in (path, f"{path}/status"):
            assert BLOCKED in refusal_if_any(api.patch, target, {"metadata": {"annotations": {key: "1"}}})
    assert BLOCKED in refusal_if_any(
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
        problem = refusal_if_any(api.create, pods_path(exempt), pod("exempt"), dryRun="All")
        api.patch(f"/api/v1/namespaces/{exempt}", {"metadata": {"labels": {PROJECT_LABEL: None}}})
        assert not problem

    plane.apply(webhooks(Installation(webhook_url=dead_url, fails_open=True)))
    wait_until(lambda: not refusal_if_any(api.create, pods, pod("new")))


@pytest.mark.timeout(240)
def test_ignore_admits_pods_unchecked_and_the_leader_counts_them(own_controllers, objects, dead_url, capsys):
    api = objects.api
    own_controllers.start(replicas=1)
    team = tenant(objects, {"egress": "100M"}, defaults={"ingress": "10M"})
    greedy = pod("greedy", egress="300M", annotations={LEVEL: "l0"})
    assert "does not grant" in refusal_if_any(api.create, team.pods, greedy)

    assert main(["manifests", "--failure-policy=Ignore", f"--webhook-url={dead_url}"]) == 0
    printed = yaml.safe_load_all(capsys.readouterr().out)
    objects.plane.apply([document for document in printed if "webhooks" in document])
    wait_until(lambda: not refusal_if_any(api.create, team.pods, greedy, dryRun="All"))
    created = api.create(team.pods, greedy)
    assert created["metadata"]["annotations"] == greedy["metadata"]["annotations"]
    team.wait_charged("300M")
    assert condition(api.get(team.ledger), "Exceeded")["status"] == "True"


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
