"""An edit warns if an operator's pods, which no owner's charge covers, could not all return after a restart."""

from __future__ import annotations

import pytest

from netqos.cluster.model.keys import GROUP_ANNOTATION
from netqos.cluster.model.resources import PODS, PROJECTS, QUOTAS
from netqos.cluster.quota import restarts
from testbed.cluster.quotas import refusal
from tests.cluster.admission.calls import LEVEL
from tests.cluster.quota.sequences import generated, workload
from tests.unit.cluster.quota.steps import create, path, pods, set_quota

SHOP = PROJECTS.path("shop")
UPLINK = QUOTAS.path("uplink")


def start_pod(cluster, mbps, owner="db"):
    body = generated(workload("Pod", owner, 1, mbps, annotations={LEVEL: "l2"}), owner)
    cluster.create(PODS.path(namespace="shop"), body)


@pytest.fixture(params=["Shared", "Project"])
def cluster(simulate, request):
    """A quota of 300M, and an operator's three pods with the defaults 100M and l2."""
    cluster = simulate({"egress": "300M", "l1.egress": "200M"}, scope=request.param)
    small = {"scope": request.param, "hard": {"egress": "200M"}}
    cluster.put(QUOTAS.path(), {"metadata": {"name": "small"}, "spec": small})
    cluster.edit(SHOP, {"spec": {"defaults": {"egress": "100M", "level": "l2"}}})
    for _ in range(3):
        start_pod(cluster, 100)
    cluster.resync()
    return cluster


def named(cluster, target, spec):
    """Edit a spec, and return the owners in each warning about replacements."""
    cluster.patch(target, {"spec": spec})
    return [warning.rpartition(": ")[2] for warning in cluster.warnings if "replacements" in warning]


@pytest.mark.parametrize(
    ("target", "spec", "next_mbps"),
    [
        (SHOP, {"defaults": {"egress": "150M"}}, 150),
        (SHOP, {"grants": {"quotas": ["small"]}}, 100),
        (UPLINK, {"hard": {"egress": "250M"}}, 100),
    ],
    ids=["default", "binding", "quota"],
)
def test_an_edit_names_the_owner_whose_pod_cannot_return(cluster, target, spec, next_mbps):
    assert named(cluster, target, spec) == ["Run shop/db (3 pods)"]
    cluster.delete(path("Pod", pods(cluster)[0]["metadata"]["name"]), gracePeriodSeconds=0)
    cluster.resync()
    assert "has no room" in refusal(start_pod, cluster, next_mbps)


def test_a_default_level_with_less_room_warns(cluster):
    assert named(cluster, SHOP, {"defaults": {"level": "l1"}}) == ["Run shop/db (3 pods)"]


@pytest.mark.parametrize(("hard", "warnings"), [("660M", 0), ("659M", 1)])
def test_only_templates_and_pods_with_the_old_default_grow(cluster, hard, warnings):
    set_quota(cluster, hard={"egress": hard})
    start_pod(cluster, 60, "own-limit")
    create(cluster, "ReplicaSet", "web", 1, None)
    cluster.resync()
    assert len(named(cluster, SHOP, {"defaults": {"egress": "150M"}})) == warnings


def test_an_edit_that_adds_no_shortage_is_silent(cluster):
    set_quota(cluster, hard={"egress": "200M"})
    assert not named(cluster, SHOP, {"defaults": {"ingress": "1G"}})
    assert not named(cluster, SHOP, {"defaults": {"egress": "90M"}})


def test_other_projects_count_in_a_shared_quota_and_bare_pods_are_not_named(simulate):
    cluster = simulate(300)
    cluster.edit(SHOP, {"spec": {"defaults": {"egress": "100M"}}})
    start_pod(cluster, 100)
    for namespace in ("shop", "other"):
        create(cluster, "Pod", "bare", 1, 100, namespace=namespace)
    cluster.resync()
    assert named(cluster, SHOP, {"defaults": {"egress": "110M"}}) == ["Run shop/db (1 pod)"]


@pytest.mark.parametrize(
    ("target", "spec", "needed"),
    [
        (UPLINK, {"hard": {"egress": "449M"}}, "450M"),
        (SHOP, {"defaults": {"egress": "200M"}}, "600M"),
        (UPLINK, {"hard": {"egress": "450M"}}, None),
        (SHOP, {"defaults": {"egress": "160M"}}, None),
    ],
)
def test_pods_below_the_default_get_one_conditional_warning(cluster, target, spec, needed):
    set_quota(cluster, hard={"egress": "500M"})
    assert not named(cluster, SHOP, {"defaults": {"egress": "150M"}})
    cluster.patch(target, {"spec": spec})
    parts = (f"need {needed}", "earlier default", "Run shop/db (3 pods)")
    assert [all(part in warning for part in parts) for warning in cluster.warnings] == [True] * bool(needed)
    cluster.patch(SHOP, {"spec": {"defaults": {"ingress": "1G"}}})
    assert not cluster.warnings


@pytest.mark.parametrize(("hard", "owners"), [("400M", ["Run shop/db (3 pods)"]), (None, [])])
def test_removing_a_default_limit_warns_if_a_quota_requires_it(cluster, hard, owners):
    set_quota(cluster, hard={"egress": hard})
    start_pod(cluster, 60, "own-limit")
    assert named(cluster, SHOP, {"defaults": {"egress": None}}) == owners


def test_removing_the_default_group_warns(simulate):
    cluster = simulate(300)
    grants = {"quotas": [], "groups": ["uplink"]}
    cluster.edit(SHOP, {"spec": {"grants": grants, "defaults": {"group": "uplink"}}})
    body = generated(workload("Pod", "db", 1, 100, annotations={GROUP_ANNOTATION: "uplink"}), "db")
    cluster.create(PODS.path(namespace="shop"), body)
    assert named(cluster, SHOP, {"defaults": {"group": None}}) == ["Run shop/db (1 pod)"]
    assert "requires an application group" in refusal(start_pod, cluster, 100)


def test_a_project_without_operators_pods_is_not_counted_again(simulate, monkeypatch):
    cluster = simulate(300)
    create(cluster, "Pod", "bare", 1, 100)
    monkeypatch.delattr(restarts, "OwnerTree")
    assert not named(cluster, SHOP, {"defaults": {"egress": "150M"}})
