"""Nothing that a tenant can write moves its use outside its charge, or onto others."""

from __future__ import annotations

import json
from collections import Counter

import pytest

from netqos.cluster.ledgers.ledger import MAX_RESERVATIONS, Ledger, Reservation
from netqos.cluster.model.resources import JOBS, NAMESPACES, PODS, PROJECTS, QUOTAS, REPLICA_SETS
from netqos.cluster.model.workloads import BUILT_IN_KINDS
from netqos.cluster.placement.room import Rooms
from netqos.settings.values import CustomKind, Settings
from testbed.cluster.quotas import EGRESS, attempt, refusal
from tests.cluster.quota.sequences import backup, owned_by, workload
from tests.unit.cluster.quota.simulation import MANAGER, merged
from tests.unit.cluster.quota.steps import add_rack, create, delete_pods, limits, path, pods
from tests.unit.cluster.quota.stock_controllers import settle, step

YEAR = {"terminationGracePeriodSeconds": 365 * 24 * 3600}
RULE = {"matchs": [{"type": "ip", "expr": "0.0.0.0/0"}], "actions": [{"action": "qos-class", "value": "l0"}]}
TO_L0 = {"koordinator.sh/qos-config": json.dumps({"egress": [RULE]})}


def test_terminating_pods_of_a_live_owner_are_free_up_to_its_charge(simulate):
    cluster = simulate(200)
    create(cluster, "ReplicaSet", "web", 2, 100, **YEAR)
    for _ in range(5):
        delete_pods(cluster)
        settle(cluster)
    assert (len(pods(cluster)), cluster.charged()) == (4, 200)

    # A shrink ends the allowance, and the workload cannot grow into the excess.
    cluster.patch(path("ReplicaSet", "web"), {"spec": {"replicas": 0}})
    refusal(cluster.patch, path("ReplicaSet", "web"), {"spec": {"replicas": 4}})
    assert cluster.charged() == 400


def test_a_terminating_bare_pod_counts_until_its_deletion_timestamp(simulate):
    cluster = simulate(200)
    create(cluster, "Pod", "web", 1, 200, terminationGracePeriodSeconds=1)
    delete_pods(cluster)
    assert (cluster.charged(), cluster.resync()) == (200, 1)
    cluster.now_s += 1
    assert cluster.charged() == 0


def test_the_pods_of_deleted_replica_sets_stay_with_their_deployment(simulate):
    cluster = simulate(300)
    create(cluster, "Deployment", "web", 2, 100, **YEAR)
    for _ in range(6):
        settle(cluster)
        (replicas,) = cluster.get(REPLICA_SETS.path(namespace="shop"))["items"]
        cluster.delete(path("ReplicaSet", replicas["metadata"]["name"]))
    assert len(pods(cluster)) == 6
    cluster.delete(path("Deployment", "web"))
    settle(cluster, wait_s=YEAR["terminationGracePeriodSeconds"])
    assert not cluster.context.view.workload_index.by_uid.values()


@pytest.mark.parametrize(
    "fields", [{"annotations": TO_L0}, {"hostNetwork": True}], ids=["rule", "hostNetwork"]
)
def test_a_pod_needs_a_limit_if_its_traffic_can_reach_a_limited_level(simulate, fields):
    cluster = simulate({"l0.egress": "10M"})
    cluster.edit(PROJECTS.path("shop"), {"spec": {"grants": {"levels": ["l0", "l2"]}}})
    create(cluster, "Pod", "plain", 1, None)
    for kind in ("Pod", "Deployment"):
        assert "has no egress limit" in refusal(create, cluster, kind, "web", 1, None, **fields)


@pytest.mark.parametrize(
    ("key", "in_l0"),
    [(EGRESS, 0), ("kubernetes.io/egress-bandwidth", 5), ("qos.projectcalico.org/egressBandwidth", 5)],
)
def test_a_limit_that_a_cni_may_enforce_is_charged_to_the_levels_of_its_rules(simulate, key, in_l0):
    """The agent ignores a rule's level only while it enforces the limit itself."""
    cluster = simulate({"l0.egress": "10M"})
    cluster.edit(PROJECTS.path("shop"), {"spec": {"grants": {"levels": ["l0", "l2"]}}})
    create(cluster, "Pod", "web", 1, None, annotations={**TO_L0, key: "5M"})
    assert [cluster.charged(name) for name in ("egress", "l2.egress", "l0.egress")] == [5, 5, in_l0]


def test_an_owner_reference_hides_no_planned_pods(simulate):
    cluster = simulate(200)
    cover = create(cluster, "CronJob", "cover", 1, 200, patch={"spec": {"suspend": True}})
    answers = []
    for name in "abcde":
        job = merged(workload("Job", name, 1, 200), owned_by(cover))
        answers.append(attempt(lambda job=job: cluster.create(JOBS.path(namespace="shop"), job)))
        assert cluster.charged() == 200
    assert answers == ["admitted", *["full"] * 4]
    cluster.delete(path("CronJob", "cover"), propagationPolicy="Orphan")
    settle(cluster)
    assert (limits(cluster), cluster.charged()) == ([200], 200)


def test_a_finished_kind_without_a_status_subresource_is_judged_when_it_resumes(simulate):
    kind = CustomKind(group="example.org", version="v1", plural="runs", parts=BUILT_IN_KINDS[0].parts)
    cluster, runs = (
        simulate(100, settings=Settings(custom_kinds=(kind,))),
        "/apis/example.org/v1/namespaces/shop/runs",
    )
    finished = {"kind": "Run", "status": {"conditions": [{"type": "Succeeded", "status": "True"}]}}
    cluster.create(runs, {**workload("ReplicaSet", "big", 9, 100), **finished})
    assert "asked 900M" in refusal(cluster.patch, f"{runs}/big", {"status": None})


def test_a_deployments_replica_set_cannot_be_scaled_past_its_charge(simulate):
    cluster = simulate(300)
    create(cluster, "Deployment", "web", 2, 100)
    settle(cluster)
    (replicas,) = cluster.get(REPLICA_SETS.path(namespace="shop"))["items"]
    for user in ("tenant", MANAGER):
        refusal(
            cluster.patch,
            path("ReplicaSet", replicas["metadata"]["name"]),
            {"spec": {"replicas": 4}},
            user=user,
        )


def test_pods_beyond_their_owners_charge_do_not_take_the_room_of_planned_ones(simulate):
    cluster = simulate(300)
    create(cluster, "Deployment", "idle", 1, 100, namespace="other")
    web = create(cluster, "ReplicaSet", "web", 1, 100)
    raised = merged(workload("Pod", "raised", 1, 200), owned_by(web))
    assert "asked 100M, used 300M" in refusal(
        cluster.create, PODS.path(namespace="shop"), raised, user=MANAGER
    )


def test_a_cluster_without_its_name_gets_only_the_pods_that_an_owner_covers(simulate):
    cluster = simulate(1000)
    create(cluster, "ReplicaSet", "web", 1, 100)
    cluster.put(NAMESPACES.path(), {"metadata": {"name": "kube-system"}})
    cluster.edit(QUOTAS.path("uplink"), {"status": {"observed": {"default": {"clusterUID": "first"}}}})
    step(cluster)
    assert limits(cluster) == [100]
    assert "belongs to another cluster" in refusal(create, cluster, "Pod", "more", 1, 100)


def test_new_labels_do_not_move_an_orphan_out_of_or_into_a_charge(simulate):
    cluster = simulate(400)
    labels = {"app": "web", "pod-template-hash": "1"}
    create(cluster, "Pod", "orphan", 1, 100, labels=labels)
    create(cluster, "Deployment", "web", 3, 100)
    refusal(cluster.patch, path("Pod", "orphan"), {"metadata": {"labels": {"app": "other"}}})
    create(cluster, "ReplicaSet", "large", 0, 1000)
    cluster.edit(path("ReplicaSet", "large"), {"spec": {"replicas": 1}})
    refusal(cluster.patch, path("ReplicaSet", "large"), {"metadata": {"labels": labels}})


@pytest.mark.parametrize("key", ["source", "mirror", "hash", "seen"])
def test_only_a_kubelet_sets_the_annotations_of_static_pods(simulate, key):
    cluster, annotations = simulate(1000), {f"kubernetes.io/config.{key}": "file"}
    for kind in ("Pod", "Job"):
        assert "only a kubelet" in refusal(create, cluster, kind, "web", 1, 100, annotations=annotations)
    web = create(cluster, "Pod", "web", 1, 100)
    assert "only a kubelet" in refusal(
        cluster.patch, path("Pod", "web"), {"metadata": {"annotations": annotations}}
    )
    static = merged(backup(web), {"metadata": {"name": "static", "annotations": annotations}})
    cluster.create(PODS.path(namespace="shop"), static, user="system:node:a")
    cluster.patch(path("Pod", "static"), {"metadata": {"annotations": {EGRESS: "50M"}}})


def test_small_pods_hold_no_more_of_a_rack_than_their_charge(simulate):
    cluster = simulate(1)
    reserved = add_rack(cluster, 10)
    for number in range(20):
        create(cluster, "Pod", f"p{number}", 1, None, egress="50k", nodeName="node")
    assert (reserved(), Rooms(cluster.context.view).domain_usage("rack")["egress"]) == (1, 10**6)


def test_one_project_cannot_take_all_reservations_of_a_ledger():
    entry = {"cluster": "east", "delta": {"egress": "1"}, "project": "shop"}
    ledger = Ledger({"reserved": {f"{n}@0": entry for n in range(MAX_RESERVATIONS // 2)}})
    answers = [
        ledger.reserve(
            "a@0", Reservation(cluster="east", delta=Counter(egress=1), until_s=1, project=name), {"q": {}}
        )
        for name in ("shop", "other")
    ]
    assert "busy" in answers[0]
    assert answers[1] is None
