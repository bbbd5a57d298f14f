"""Requests and spreading, with the real scheduler."""

from __future__ import annotations

from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import pod
from testbed.waiting import wait_until
from tests.cluster.admission.calls import EGRESS_MBPS, HEAVY, INGRESS_MBPS


def requests_of(created):
    return created["spec"]["containers"][0]["resources"].get("requests", {})


def test_six_heavy_pods_land_on_six_nodes(controllers, objects, plane):
    pool = {"pool": objects.unique("spread")}
    nodes = [objects.unique("node") for _ in range(6)]
    for name in nodes:
        objects.node(name, bandwidth="10G", labels=pool)
    namespaces = [objects.namespace(), objects.namespace()]
    for name in nodes:
        wait_until(
            lambda at=name: EGRESS_MBPS in plane.api.get(f"/api/v1/nodes/{at}")["status"]["allocatable"]
        )
    probe = pod("probe", egress="1500k", ingress="25G")
    wait_until(lambda: requests_of(objects.api.create(pods_path(namespaces[0]), probe, dryRun="All")))
    created = objects.api.create(pods_path(namespaces[0]), probe, dryRun="All")
    assert requests_of(created) == {EGRESS_MBPS: "2", INGRESS_MBPS: "25k"}
    assert created["status"]["qosClass"] == "BestEffort"

    for number in range(6):
        created = objects.api.create(
            pods_path(namespaces[number % 2]), pod(f"heavy-{number}", egress="300M", nodeSelector=pool)
        )
        assert created["metadata"]["labels"] == {HEAVY: "true"}
    plane.start_scheduler()

    def placed():
        return [
            listed_pod["spec"].get("nodeName")
            for namespace in namespaces
            for listed_pod in objects.pods(namespace)
        ]

    wait_until(lambda: all(placed()))
    assert sorted(placed()) == sorted(nodes)
