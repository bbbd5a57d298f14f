"""Placement modes, new nodes, other schedulers and the uninstall, on the real API server and scheduler."""

from __future__ import annotations

import contextlib

import pytest

from netqos.cluster.model.keys import HEAVY_LABEL, MBPS, NAME, STARTUP_TAINT
from netqos.cluster.placement.modes import AUTOSCALER_STATUS
from netqos.cluster.runtime.main import main
from testbed.apiserver.client import ApiError
from testbed.apiserver.crds import CRDS
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.objects import condition, pod
from testbed.cluster.observing import metric
from testbed.cluster.plane import DOMAINS
from testbed.cluster.quotas import EGRESS, becomes, refusal
from tests.cluster.congestion.pool import Pool
from tests.cluster.placement.racks import offer, outcome, rack

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
def install_karpenter(objects, plane):
    """Provide a function that installs the CRD. A later test's controller must not find it."""
    yield lambda: objects.custom_kind("karpenter.sh/v1", "NodePool", scope="Cluster")
    with contextlib.suppress(ApiError):
        plane.api.delete(f"{CRDS}/nodepools.karpenter.sh")
    becomes(lambda: plane.find("/apis/karpenter.sh/v1"), None)


def test_auto_follows_the_clusters_autoscaler(own_controllers, objects, plane, install_karpenter):
    api, pool = plane.api, Pool(objects, "modes")
    pods, status = pods_path(pool.namespace), {"metadata": {"name": AUTOSCALER_STATUS}}
    name, (node,) = rack(objects, "1500M", nodes=1, bandwidth="1G")
    api.create(pods, pod("old", egress="800M", nodeName=node))
    objects.create(f"/api/v1/namespaces/{pool.namespace}/configmaps", status)  # a tenant's counts for nothing
    (replica,) = own_controllers.start(replicas=1).replicas

    def wait_for(mode, why, offered, **reasons):
        pool.await_event(NAME, "PlacementMode", f"placement is {mode}, because {why}")
        assert [metric(replica, "placement_mode", **labels) for labels in ({"mode": mode}, {})] == [1, 1]
        assert any("placement-mode" in line and why in line for line in replica.log().splitlines())
        becomes(lambda: offer(api, node), offered)
        becomes(
            lambda: {
                condition_type: condition(api.get(f"{DOMAINS}/{name}"), condition_type).get("reason")
                for condition_type in reasons
            },
            reasons,
        )

    wait_for("strict", "no node autoscaler", 200, CapacityEnforced="Enforced")
    objects.create("/api/v1/namespaces/kube-system/configmaps", status)
    wait_for("autoscaled", "the ConfigMap kube-system/", 700, NeedsExpander="ExpanderOff")
    pool.await_event(name, "NeedsExpander")
    api.create(pods, pod("waiting", egress="900M"))

    install_karpenter()
    wait_for("off", "Karpenter", 10**9, CapacityEnforced="PlacementOff")
    created = api.create(pods, pod("new", egress="900M"))
    assert MBPS.tx not in str(created["spec"])
    assert ("affinity" in created["spec"], HEAVY_LABEL in created["metadata"].get("labels", {})) == (
        False,
        False,
    )
    for pod_name in ("waiting", "new"):
        api.create(f"{pods}/{pod_name}/binding", {"metadata": {"name": pod_name}, "target": {"name": node}})
    refusal(api.create, pods, pod("typo", egress="fast"))
    objects.node(f"{name}-new", taints=[{"key": STARTUP_TAINT, "effect": "NoSchedule"}])
    becomes(lambda: api.get(f"{NODES}/{name}-new")["spec"].get("taints"), None)


def test_a_new_node_waits_for_its_agent_and_an_uninstall_releases_the_rest(
    own_controllers, objects, plane, tmp_path
):
    config = tmp_path / "netqos.yaml"
    config.write_text("kubernetes: {publishLoad: true}", encoding="utf-8")
    (replica,) = own_controllers.start(f"--config={config}", replicas=1).replicas
    api, pool = plane.api, Pool(objects, "new")
    node, taints = pool.name, [{"key": STARTUP_TAINT, "effect": "NoSchedule"}]
    for others in ([], [{"key": "example.org/other", "effect": "NoSchedule"}]):
        check_the_leader_adds_the_startup_taint(objects, pool, others)
    objects.node(node, taints=taints)
    plane.start_scheduler()
    becomes(lambda: offer(api, node), 0)

    def outcomes():
        return sorted(str(outcome(listed_pod)) for listed_pod in objects.pods(pool.namespace))

    becomes(
        lambda: MBPS.tx in str(api.create(pods_path(pool.namespace), pod("a", egress="1M"), dryRun="All")),
        True,
    )
    for number in range(6):
        api.create(pods_path(pool.namespace), pod(f"web{number}", egress="50M"))
    assert api.get(f"{NODES}/{node}")["spec"]["taints"] == taints
    pool.report(node, 0)  # a total of 100M
    becomes(outcomes, ["insufficient"] * 4 + ["new"] * 2)

    replica.stop()
    assert main(["uninstall", f"--kubeconfig={plane.kubeconfig}"]) == 0
    becomes(outcomes, ["new"] * 6)


def check_the_leader_adds_the_startup_taint(objects, pool, others):
    node = objects.node(objects.unique("untainted"), taints=others)["metadata"]["name"]

    def taints():
        return pool.api.get(f"{NODES}/{node}")["spec"].get("taints", [])

    becomes(taints, [*others, {"key": STARTUP_TAINT, "effect": "PreferNoSchedule"}])
    pool.report(node, 0)
    becomes(taints, others)
    pool.api.delete(f"{NODES}/{node}")


def test_a_binding_may_repeat_the_pods_annotations_as_volcano_does(controllers, objects):
    api, pods = objects.api, pods_path(objects.namespace())
    _, (node,) = rack(objects, "1G", nodes=1)
    metadata = api.create(pods, pod("web", egress="100M"))["metadata"]

    def bind(annotations):
        head = {key: metadata[key] for key in ("namespace", "name", "uid")}
        binding = {"metadata": {**head, "annotations": annotations}, "target": {"kind": "Node", "name": node}}
        api.create(f"{pods}/web/binding", binding)

    assert EGRESS in refusal(bind, {EGRESS: "101M"})
    bind(metadata["annotations"])
    assert api.get(f"{pods}/web")["spec"]["nodeName"] == node
