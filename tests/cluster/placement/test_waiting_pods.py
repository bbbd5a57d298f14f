"""Pods that neither run nor are gone: those on a lost node, and those that wait for their volumes."""

import pytest

from netqos.cluster.model.keys import MBPS
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, pod
from testbed.cluster.plane import DOMAINS
from testbed.cluster.quotas import becomes, settled
from testbed.waiting import wait_until
from tests.cluster.placement.racks import offer, outcome, rack

pytestmark = pytest.mark.timeout(300)

NOMINATIONS = "--feature-gates=NominatedNodeNameForExpectation=true"
"""On by default from Kubernetes 1.35."""


def on(node):
    return {"nodeSelector": {"kubernetes.io/hostname": node}}


def test_a_pod_past_its_deletion_time_leaves_its_share_of_the_rack(controllers, plane, objects):
    api, pods = objects.api, pods_path(objects.namespace())
    plane.start_scheduler()
    name, (lost, healthy) = rack(objects, "100M")
    becomes(lambda: offer(api, lost), 100)
    api.create(pods, pod("old", egress="100M", **on(lost)))
    becomes(lambda: offer(api, healthy), 0)
    api.create(pods, pod("new", egress="100M", **on(healthy)))
    becomes(lambda: outcome(api.get(f"{pods}/new")), "insufficient")
    api.delete(f"{pods}/old", gracePeriodSeconds=4)  # No kubelet confirms it.
    becomes(lambda: api.get(f"{pods}/new")["spec"].get("nodeName"), healthy)
    becomes(lambda: settled(api, f"{DOMAINS}/{name}"), "100M")
    assert plane.find(f"{pods}/old")
    becomes(lambda: offer(api, lost), 100)


def test_an_offer_covers_the_pods_that_wait_for_their_volumes(start_plane):
    plane = start_plane(NOMINATIONS)
    objects, api = Objects(plane), plane.api
    namespace = objects.namespace()
    claims = f"/api/v1/namespaces/{namespace}/persistentvolumeclaims"
    volume = {"accessModes": ["ReadWriteOnce"], "storageClassName": "slow"}
    slow = {"provisioner": "example.org/slow", "volumeBindingMode": "WaitForFirstConsumer"}
    api.create("/apis/storage.k8s.io/v1/storageclasses", {"metadata": {"name": "slow"}, **slow})

    def provision(name):
        claim = api.get(f"{claims}/{name}")["metadata"]
        spec = {
            **volume,
            "capacity": {"storage": "1Gi"},
            "csi": {"driver": "example.org", "volumeHandle": name},
            "claimRef": {key: claim[key] for key in ("namespace", "name", "uid")},
        }
        api.create("/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})
        bound = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
        api.patch(f"{claims}/{name}", {"metadata": bound, "spec": {"volumeName": name}})

    with Controllers(plane) as controllers:
        controllers.start(replicas=1)
        _, (*nodes, spare) = rack(objects, "100M", nodes=3)
        becomes(lambda: [offer(api, node) for node in (*nodes, spare)], [100] * 3)
        for node in nodes:
            spec = {**volume, "resources": {"requests": {"storage": "1Gi"}}}
            api.create(claims, {"metadata": {"name": node}, "spec": spec})
            volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": node}}]
            api.create(pods_path(namespace), pod(node, egress="100M", volumes=volumes, **on(node)))
        # With no leader, both pods are nominated before any offer changes.
        controllers.kill()
        before = api.get(NODES)["metadata"]["resourceVersion"]
        plane.start_scheduler(NOMINATIONS)
        becomes(
            lambda: [listed_pod["status"].get("nominatedNodeName") for listed_pod in objects.pods(namespace)],
            nodes,
        )
        controllers.revive()
        becomes(lambda: offer(api, spare), 0)

        provision(nodes[0])
        wait_until(lambda: api.get(pods_path(namespace, nodes[0]))["spec"].get("nodeName"))
        changes = api.watch(
            NODES, timeout_s=1, resourceVersion=before, fieldSelector=f"metadata.name={nodes[0]}"
        )
        assert {change["object"]["status"]["allocatable"][MBPS.tx] for change in changes} <= {"100"}
        provision(nodes[1])
        becomes(lambda: outcome(api.get(pods_path(namespace, nodes[1]))), "insufficient")
