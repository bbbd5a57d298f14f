"""Pods that the real controller manager creates at a full quota."""

from __future__ import annotations

import pytest

from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.quotas import becomes, refusal, tenant

pytestmark = [pytest.mark.usefixtures("controllers"), pytest.mark.timeout(300)]

SURGE_ONLY = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}


def test_a_rollout_and_a_replacement_proceed_at_a_full_quota(plane, objects):
    plane.start_manager()
    plane.start_kubelets()
    team = tenant(objects, {"egress": "400M"})
    api, web = objects.api, deployments_path(team.namespace, "web")
    node = objects.node(objects.unique("node"))["metadata"]["name"]

    def live():
        return [
            listed_pod
            for listed_pod in objects.pods(team.namespace)
            if "deletionTimestamp" not in listed_pod["metadata"]
        ]

    def images():
        return [live_pod["spec"]["containers"][0]["image"] for live_pod in live()]

    api.create(
        deployments_path(team.namespace),
        deployment("web", 3, strategy=SURGE_ONLY, egress="100M", nodeName=node),
    )
    becomes(lambda: len(live()), 3)
    team.wait_charged("400M")
    refusal(api.create, team.pods, pod("more", egress="1M"))

    api.patch(web, {"spec": {"template": {"spec": {"containers": [{"name": "main", "image": "new"}]}}}})
    becomes(images, ["new"] * 3)

    # An owner reference makes no pod free, and a pod that leaves its owner is charged.
    first = live()[0]["metadata"]
    adopted = pod("adopted", egress="100M")
    adopted["metadata"]["ownerReferences"] = first["ownerReferences"]
    assert "has no room" in refusal(api.create, team.pods, adopted)
    assert "has no room" in refusal(
        api.patch, f"{team.pods}/{first['name']}", {"metadata": {"ownerReferences": None}}
    )

    # Even a quota that was lowered under its usage lets a replacement through.
    api.patch(team.ledger, {"spec": {"hard": {"egress": "100M"}}})
    api.delete(f"{team.pods}/{first['name']}")
    becomes(lambda: sum(live_pod["metadata"]["uid"] != first["uid"] for live_pod in live()), 3)
    team.wait_charged("400M")


def test_relabelled_pods_do_not_multiply(plane, objects):
    plane.start_manager()
    team = tenant(objects, {"egress": "300M"})
    api = objects.api
    api.create(
        deployments_path(team.namespace), deployment("web", 2, strategy={"type": "Recreate"}, egress="100M")
    )
    becomes(lambda: len(objects.pods(team.namespace)), 2)
    first, second = (
        f"{team.pods}/{listed_pod['metadata']['name']}" for listed_pod in objects.pods(team.namespace)
    )
    stray = {"metadata": {"labels": {"app": "stray"}}}
    api.patch(first, stray)
    becomes(lambda: len(objects.pods(team.namespace)), 3)
    team.wait_charged("300M")
    api.patch(second, stray)
    log = plane.folder / "kube-controller-manager.log"
    becomes(lambda: f'NetworkQuota \\"{team.quota}\\" has no room' in log.read_text(), True)
    assert len(objects.pods(team.namespace)) == 3
