"""A write of a project or a quota warns of exactly the pods whose replacements it refuses."""

from __future__ import annotations

from contextlib import closing

import pytest

from netqos.cluster.admission.own_kinds import judge_own_kind
from netqos.cluster.model.resources import DAEMON_SETS, NAMESPACES, PODS, PROJECTS, QUOTAS
from netqos.cluster.model.review import CREATE, UPDATE, Review
from testbed.cluster.quotas import attempt
from tests.cluster.admission.calls import rule
from tests.cluster.quota.sequences import owned_by, workload
from tests.unit.cluster.quota.simulation import Simulation, merged
from tests.unit.cluster.quota.steps import create


@pytest.fixture
def cluster(monkeypatch):
    with closing(Simulation(monkeypatch, {"egress": "1G"})) as cluster:
        yield cluster


def run_daemons(cluster, **fields):
    for namespace in ("cni", "kube-system"):
        cluster.put(NAMESPACES.path(), {"metadata": {"name": namespace}})
        owner = cluster.put(
            DAEMON_SETS.path(namespace=namespace), workload("ReplicaSet", "agent", 0, None, **fields)
        )
        for name in "abc":
            cluster.put(
                PODS.path(namespace=namespace),
                merged(workload("Pod", name, 1, None, **fields), owned_by(owner)),
            )


def apply(cluster, resource, name, spec):
    """Store a project or a quota, and return its warnings about stopped workloads."""
    old, new = cluster.objects.get(resource.path(name), {}), {"metadata": {"name": name}, "spec": spec}
    unused = dict.fromkeys(("uid", "subresource", "namespace", "user"), "")
    operation = UPDATE if old else CREATE
    review = Review(
        request={},
        operation=operation,
        group=resource.group,
        plural=resource.plural,
        new=new,
        old=old,
        **unused,
    )
    verdict = judge_own_kind(review, cluster.context)
    cluster.put(resource.path(), new)
    return [warning.partition("refused: ")[2] for warning in verdict.warnings if "replacements" in warning]


@pytest.mark.parametrize("is_update", [False, True])
@pytest.mark.parametrize(
    ("fields", "grants", "defaults", "is_stopped"),
    [
        ({}, {}, {}, False),
        ({"hostNetwork": True}, {}, {}, True),
        ({"hostNetwork": True}, {"levels": ["l0", "l2"]}, {}, False),
        ({"annotations": rule("l0"), "egress": "1M"}, {}, {}, True),
        ({}, {"levels": ["l1"]}, {}, True),
        ({}, {"levels": ["l1"]}, {"level": "l1"}, False),
        ({"tolerations": [{"operator": "Exists"}]}, {}, {}, True),
        ({}, {"quotas": ["uplink"]}, {}, True),
        ({}, {"quotas": ["uplink"]}, {"egress": "1M"}, False),
        ({"egress": "1M"}, {"groups": ["uplink"]}, {}, True),
        ({"egress": "1M"}, {"groups": ["uplink"]}, {"group": "uplink"}, False),
    ],
)
def test_a_project_names_the_workloads_that_it_stops(
    cluster, *, fields, grants, defaults, is_stopped, is_update
):
    run_daemons(cluster, **fields)
    spec = {"grants": grants, "defaults": defaults}
    if is_update:
        assert not apply(
            cluster, PROJECTS, "default", {"grants": {"levels": ["l0", "l1", "l2"], "tolerations": ["*"]}}
        )
    assert not apply(cluster, PROJECTS, "unrelated", spec)
    assert apply(cluster, PROJECTS, "default", spec) == ["DaemonSet cni/agent (3 pods)"] * is_stopped
    answer = attempt(lambda: create(cluster, "Job", "same", 1, None, namespace="cni", **fields))
    assert (answer != "admitted") == is_stopped
    assert not apply(cluster, PROJECTS, "default", spec)


def test_a_quota_names_the_workloads_that_lack_a_limit_for_its_new_key(cluster):
    run_daemons(cluster, egress="1M")
    apply(cluster, PROJECTS, "default", {"grants": {"quotas": ["late"]}})
    warnings_per_key = [
        apply(cluster, QUOTAS, "late", {"hard": {key: "1G"}})
        for key in ("ingress", "egress", "l0.ingress", "l2.ingress")
    ]
    assert list(map(len, warnings_per_key)) == [1, 0, 0, 1]
