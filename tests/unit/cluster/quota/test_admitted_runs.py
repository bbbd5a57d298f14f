"""What is admitted can run, also at a full or lowered quota."""

from __future__ import annotations

import json

import pytest

from netqos.cluster.model.resources import HPAS, PODS, PROJECTS, QUOTAS, REPLICA_SETS
from netqos.cluster.state.options import load_settings
from testbed.cluster.quotas import refusal
from tests.cluster.quota.sequences import generated, limited, owned_by, workload
from tests.unit.cluster.quota.simulation import MANAGER, merged
from tests.unit.cluster.quota.steps import create, delete_pods, limits, path, set_quota
from tests.unit.cluster.quota.stock_controllers import settle, step

WEB = path("Deployment", "web")
LIMIT_RANGES = "/api/v1/namespaces/shop/limitranges"


@pytest.mark.parametrize("is_cut", [True, False], ids=["quota cut", "room taken"])
def test_a_lowered_template_keeps_its_old_charge_until_the_old_pods_are_gone(simulate, is_cut):
    cluster = simulate(400)
    create(cluster, "Deployment", "web", 3, 100)
    settle(cluster)
    if is_cut:
        set_quota(cluster, hard={"egress": "200M"})
    cluster.patch(WEB, limited(50))
    assert cluster.charged() == 400
    refusal(create, cluster, "Pod", "neighbour", 1, 50, namespace="other")
    settle(cluster)
    assert (limits(cluster), cluster.charged()) == ([50] * 3, 200)


def test_more_replicas_of_a_lower_limit_are_judged_at_the_old_limit(simulate):
    """The Deployment controller scales the old ReplicaSet first."""
    cluster = simulate(400)
    create(cluster, "Deployment", "web", 3, 100)
    settle(cluster)
    message = refusal(cluster.patch, WEB, merged(limited(50), {"spec": {"replicas": 7}}))
    assert "asked 400M" in message
    assert "old pods" in message


def test_a_rollback_within_the_kept_charge_passes_a_lowered_quota(simulate):
    cluster = simulate(400)
    create(cluster, "Deployment", "web", 3, 100)
    settle(cluster)
    set_quota(cluster, hard={"egress": "200M"})
    cluster.patch(WEB, limited(50))
    step(cluster)
    cluster.patch(WEB, limited(100))
    settle(cluster)
    assert limits(cluster) == [100] * 3


def test_a_stateful_set_that_shrinks_during_a_drain_gets_its_first_pod_back(simulate):
    cluster = simulate(300)
    create(cluster, "StatefulSet", "db", 3, 100)
    settle(cluster)
    set_quota(cluster, hard={"egress": "100M"})
    cluster.delete(path("Pod", "db-0"), gracePeriodSeconds=0)
    cluster.patch(path("StatefulSet", "db"), {"spec": {"replicas": 1}})
    settle(cluster)
    assert limits(cluster) == [100]


def test_a_partitioned_stateful_set_is_charged_the_revision_that_it_recreates(simulate):
    cluster = simulate(300)
    strategy = {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}}
    db = create(cluster, "StatefulSet", "db", 3, 100, patch={"spec": strategy})
    revision = {"metadata": {"name": "db-old"}, "data": {"spec": db["spec"]}}
    cluster.put("/apis/apps/v1/namespaces/shop/controllerrevisions", merged(revision, owned_by(db)))
    cluster.edit(path("StatefulSet", "db"), {"status": {"currentRevision": "db-old"}})
    cluster.patch(path("StatefulSet", "db"), limited(50))
    assert cluster.charged() == 300
    cluster.patch(
        path("StatefulSet", "db"), {"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}}
    )
    assert cluster.charged() == 150


def test_a_workload_at_zero_grows_back_into_the_charge_of_its_terminating_pods(simulate):
    cluster = simulate(200)
    create(cluster, "ReplicaSet", "web", 2, 100)
    settle(cluster)
    for replicas in (0, 2):
        cluster.patch(path("ReplicaSet", "web"), {"spec": {"replicas": replicas}})
        step(cluster)
        assert (len(limits(cluster)), cluster.charged()) == (replicas, 200)


@pytest.mark.parametrize(
    ("resources", "level"),
    [
        ({}, "l1"),
        ({"requests": {"memory": "0"}}, "l1"),
        ({"requests": {"cpu": "0"}}, "l2"),
        ({"limits": {"cpu": "0"}}, "l2"),
    ],
)
def test_a_template_has_the_level_that_a_limit_range_gives_its_pods(simulate, resources, level):
    cluster = simulate({"l1.egress": "1G", "l2.egress": "1G"})
    limit = {"type": "Container", "defaultRequest": {"cpu": "100m"}}
    cluster.put(LIMIT_RANGES, {"metadata": {"name": "defaults"}, "spec": {"limits": [limit]}})
    cluster.edit(PROJECTS.path("shop"), {"spec": {"grants": {"levels": [level]}}})
    create(cluster, "Deployment", "web", 3, 100, containers=[{"name": "main", "resources": resources}])
    assert cluster.charged(f"{level}.egress") == 400
    cluster.store(f"{LIMIT_RANGES}/defaults", None)
    assert cluster.charged("l2.egress") == 400


@pytest.mark.parametrize(
    ("strategy", "asked"), [({"canary": {"maxSurge": 2}}, "500M"), ({"canary": {}}, "400M")]
)
def test_a_declared_kind_is_charged_its_surge_at_submission(simulate, tmp_path, strategy, asked):
    declared = {
        "resource": "rollouts.v1alpha1.argoproj.io",
        "parts": [{"replicas": "spec.replicas", "template": "spec.template"}],
        "surge": "spec.strategy.canary.maxSurge",
        "defaultSurge": "25%",
    }
    (config := tmp_path / "netqos.yaml").write_text(json.dumps({"controller": {"customKinds": [declared]}}))
    cluster, rollouts = (
        simulate(300, settings=load_settings(config)),
        "/apis/argoproj.io/v1alpha1/namespaces/shop/rollouts",
    )
    body = {**workload("Deployment", "web", 3, 100), "kind": "Rollout"}
    body["spec"]["strategy"] = strategy
    assert f"asked {asked}" in refusal(cluster.create, rollouts, body)
    set_quota(cluster, hard={"egress": asked})
    rollout = cluster.create(rollouts, body)
    for name, count in (("stable", 3), ("canary", 1)):
        child = merged(workload("ReplicaSet", name, count, 100), owned_by(rollout))
        cluster.create(REPLICA_SETS.path(namespace="shop"), child, user=MANAGER)
    settle(cluster)
    assert limits(cluster) == [100] * 4


def test_a_refusal_has_the_words_on_which_workflow_engines_wait(simulate):
    cluster = simulate(100)
    assert "is forbidden: exceeded quota: NetworkQuota" in refusal(create, cluster, "Pod", "step", 1, 200)

    cluster.fails_later = lambda _pod: True
    creation = (cluster.create, PODS.path(namespace="shop"), generated(workload("Pod", "step", 1, 10)))
    refusal(*creation)
    cluster.now_s += 3
    assert "is forbidden: exceeded quota: bandwidth is still reserved" in refusal(*creation)


@pytest.mark.parametrize(
    ("target", "patch", "cause"),
    [
        (PROJECTS.path("shop"), {"spec": {"grants": {"quotas": ["gone"]}}}, "does not exist"),
        (
            QUOTAS.path("uplink"),
            {"status": {"observed": {"default": {"clusterUID": "x"}}}},
            "another cluster",
        ),
    ],
    ids=["missing", "reused name"],
)
def test_a_quota_that_cannot_judge_refuses_with_those_words_too(simulate, target, patch, cause):
    cluster = simulate(100)
    cluster.edit(target, patch)
    message = refusal(create, cluster, "Pod", "step", 1, 10)
    assert cause in message
    assert "is forbidden: exceeded quota" in message


def test_no_replicas_cost_nothing_even_with_an_autoscaler(simulate):
    cluster = simulate(600)
    create(cluster, "Deployment", "web", 1, 100)
    spec = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "maxReplicas": 5,
    }
    cluster.create(HPAS.path(namespace="shop"), {"metadata": {"name": "web"}, "spec": spec})
    assert cluster.charged() == 600
    cluster.patch(WEB, {"spec": {"replicas": 0}})
    assert cluster.charged() == 0
    create(cluster, "Pod", "neighbour", 1, 100, namespace="other")
    assert "asked 600M" in refusal(cluster.patch, WEB, {"spec": {"replicas": 1}})


def test_a_drain_passes_a_quota_of_nothing(simulate):
    cluster = simulate(400)
    create(cluster, "Deployment", "web", 3, 100)
    settle(cluster)
    set_quota(cluster, hard={"egress": "0"})
    delete_pods(cluster)
    step(cluster)
    assert limits(cluster) == [100] * 3
