"""What the token of the controller can and cannot change."""

import pytest
import yaml

from netqos.cluster.manifests.installation import Installation
from netqos.cluster.manifests.webhooks import webhooks
from netqos.cluster.model.keys import CONGESTED_TAINT, MBPS, NAME, PROTECTED_TAINT, STARTUP_TAINT, TLS_SECRET
from netqos.cluster.placement.preemption import GATE
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.controllers import WEBHOOKS
from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.plane import NAMESPACE
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal_if_any

DRY = {"dryRun": "All"}
OWNER = {"apiVersion": "v1", "kind": "Node", "name": "gone", "uid": "1"}


@pytest.fixture
def controller(plane):
    (user,) = yaml.safe_load(plane.controller_kubeconfig().read_text(encoding="utf-8"))["users"]
    with plane.api.as_user(user["user"]["token"]) as api:
        path, secret = f"/api/v1/namespaces/{NAMESPACE}/secrets", {"metadata": {"name": "other"}}
        wait_until(lambda: "may create only" in refusal_if_any(api.create, path, secret, **DRY))
        yield api


def test_the_controller_removes_nothing_from_exempt_namespaces(controller, objects):
    for namespace, expected in (("kube-system", "may not delete or evict"), (objects.namespace(), "")):
        objects.create(deployments_path(namespace), deployment("dns", 0))
        objects.create(pods_path(namespace), pod("dns"))
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "dns"}}
        for message in (
            refusal_if_any(controller.delete, deployments_path(namespace, "dns"), **DRY),
            refusal_if_any(controller.delete, pods_path(namespace, "dns"), **DRY),
            refusal_if_any(controller.create, f"{pods_path(namespace, 'dns')}/eviction", eviction, **DRY),
        ):
            assert expected in message if expected else not message


def test_the_leftovers_of_a_namespace_that_is_gone_can_be_deleted(controller, objects):
    api, name = objects.api, objects.namespace()
    path = f"/api/v1/namespaces/{name}"
    api.create(f"{path}/configmaps", {"metadata": {"name": "left"}})
    api.create(f"{path}/pods", pod("left"))
    api.call("PUT", f"{path}/finalize", api.delete(path) | {"spec": {"finalizers": []}})
    wait_until(lambda: "not found" in refusal_if_any(api.create, f"{path}/pods", pod("new"), **DRY))
    assert [refusal_if_any(api.delete, f"{path}/{plural}/left") for plural in ("configmaps", "pods")] == [
        "",
        "",
    ]


def test_the_controller_changes_only_its_gate_on_a_pod(controller, objects):
    own, foreign = {"name": GATE}, {"name": "example.org/queue"}
    objects.create(pods_path("kube-system"), pod("gated", schedulingGates=[own, foreign]))
    path = pods_path("kube-system", "gated")
    for body in (
        {"spec": {"containers": [{"name": "main", "image": "example.org/other:1"}]}},
        {"spec": {"schedulingGates": None}},
        {"spec": {"activeDeadlineSeconds": 1}},
        {"metadata": {"labels": {"app": "dns"}}},
        {"metadata": {"ownerReferences": [OWNER]}},
    ):
        message = refusal_if_any(controller.patch, path, body, **DRY)
        assert "only remove its scheduling gate" in message, body
    controller.patch(path, {"spec": {"schedulingGates": [foreign]}})


def test_the_controller_changes_only_its_taints_and_resources_on_a_node(controller, objects):
    protected, starting = (
        {"key": taint_key, "effect": "NoSchedule"} for taint_key in (PROTECTED_TAINT, STARTUP_TAINT)
    )
    congested = {"key": CONGESTED_TAINT, "effect": "PreferNoSchedule"}
    objects.node("limited", taints=[protected, starting])
    path = f"{NODES}/limited"
    for target, body in (
        (path, {"spec": {"taints": [starting]}}),
        (path, {"spec": {"taints": [protected, congested | {"effect": "NoExecute"}]}}),
        (path, {"spec": {"taints": [protected, starting | {"effect": "NoExecute"}]}}),
        (path, {"spec": {"unschedulable": True}}),
        (path, {"metadata": {"ownerReferences": [OWNER]}}),
        (f"{path}/status", {"metadata": {"labels": {"rack": "b"}}}),
        (f"{path}/status", {"status": {"allocatable": {"cpu": "0"}}}),
        (f"{path}/status", {"status": {"conditions": None}}),
    ):
        assert "only its taints" in refusal_if_any(controller.patch, target, body, **DRY), body
    controller.patch(path, {"spec": {"taints": [protected, congested]}})
    assert "only its taints" in refusal_if_any(
        controller.patch, path, {"spec": {"taints": [protected, starting]}}
    )
    controller.patch(path, {"spec": {"taints": [protected, starting | {"effect": "PreferNoSchedule"}]}})
    controller.patch(
        f"{path}/status", {"status": {"capacity": {MBPS.tx: "5"}, "allocatable": {MBPS.tx: "5"}}}
    )


def test_the_controller_cannot_point_its_webhooks_at_secrets_or_mint_a_token(
    own_controllers, controller, plane
):
    plane.apply(webhooks(Installation()))
    for path in WEBHOOKS:
        for change in (
            lambda hooks: hooks[0]["rules"][0].update(resources=["secrets"]),
            lambda hooks: hooks[0].update(namespaceSelector={}),
            lambda hooks: hooks[0]["clientConfig"]["service"].update(name="other"),
            lambda hooks: hooks.pop(),
        ):
            hooks = controller.get(path)["webhooks"]
            change(hooks)
            assert "only the caBundle" in refusal_if_any(controller.patch, path, {"webhooks": hooks}, **DRY)
    metadata = {"name": TLS_SECRET, "annotations": {"kubernetes.io/service-account.name": "netqos-cleanup"}}
    token = {"metadata": metadata, "type": "kubernetes.io/service-account-token"}
    message = refusal_if_any(controller.create, f"/api/v1/namespaces/{NAMESPACE}/secrets", token, **DRY)
    assert f"{NAME} may create only" in message
