"""Everyday operations whose outcome depends on kubectl or on the API server's own admission."""

from __future__ import annotations

import json
import time

import pytest

from netqos.cluster.model.documents import format_time
from netqos.cluster.model.keys import EXPIRES_ANNOTATION, PROTECTED_TAINT
from netqos.cluster.model.resources import CRON_JOBS, LIMIT_RANGES, REPLICA_SETS
from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.plane import DOMAINS, PROJECTS
from testbed.cluster.quotas import attempt, becomes, refusal, tenant
from tests.cluster.quota.sequences import limited, workload

pytestmark = [pytest.mark.usefixtures("controllers"), pytest.mark.timeout(300)]


def test_an_unchanged_bare_pod_applies_again(plane, objects):
    project = objects.unique("team")
    objects.project(project, tolerations=["fast"], defaults={"tolerations": ["fast"]})
    namespace = objects.namespace(project)
    term = {
        "weight": 1,
        "podAffinityTerm": {"labelSelector": {"matchLabels": {"a": "b"}}, "topologyKey": "zone"},
    }
    affinity = {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [term]}}
    for name, flags in (("client", ()), ("server", ("--server-side",))):
        body = pod(name, egress="100M", affinity=affinity, tolerations=[{"key": "gpu", "operator": "Exists"}])
        for _ in range(2):
            plane.kubectl("apply", "-n", namespace, "-f", "-", *flags, stdin=json.dumps(body))
    for listed_pod in objects.pods(namespace):
        (terms,) = listed_pod["spec"]["affinity"]["podAntiAffinity"].values()
        keys = [toleration["key"] for toleration in listed_pod["spec"]["tolerations"]]
        assert (len(terms), keys.count(PROTECTED_TAINT)) == (2, 1)


def test_an_undo_that_would_expire_a_deployment_is_refused_with_a_hint_that_works(plane, objects):
    plane.start_manager()
    team = tenant(objects, {"egress": "1G"})
    api, web = objects.api, deployments_path(team.namespace, "web")
    extension = {EXPIRES_ANNOTATION: format_time(time.time() + 3600)}

    def replica_sets():
        return [
            listed_replica_set["metadata"]["name"]
            for listed_replica_set in api.get(REPLICA_SETS.path(namespace=team.namespace))["items"]
        ]

    api.create(deployments_path(team.namespace), deployment("web", 1, egress="100M"))
    becomes(lambda: len(replica_sets()), 1)
    (old,) = replica_sets()
    api.patch(web, limited(50))
    becomes(lambda: len(replica_sets()), 2)
    api.patch(web, {"metadata": {"annotations": extension}})
    api.patch(team.ledger, {"spec": {"maxLifetime": "2h", "onExpiry": "Delete"}})
    api.patch(
        REPLICA_SETS.path(old, team.namespace),
        {"metadata": {"annotations": {EXPIRES_ANNOTATION: "2001-01-01T00:00:00Z"}}},
    )
    undo = ("rollout", "undo", "-n", team.namespace, "deployment/web")
    becomes(lambda: "into the past" in plane.kubectl(*undo, "--dry-run=server", check=False).stderr, True)
    hint = plane.kubectl(*undo, check=False).stderr.split("`kubectl annotate")[1].split("`")[0]
    plane.kubectl("annotate", "-n", team.namespace, *hint.replace("OLD", old).split())
    plane.kubectl(*undo)
    assert extension.items() <= api.get(web)["metadata"]["annotations"].items()


def test_a_template_is_judged_after_a_limit_range_and_a_job_within_its_cron_job(plane, objects):
    plane.start_manager("deployment", "replicaset", "job")
    team = tenant(objects, {"l1.egress": "500M"})
    api = objects.api
    api.patch(f"{PROJECTS}/{team.project}", {"spec": {"grants": {"levels": ["l1"]}}})
    limits = [{"type": "Container", "max": {"memory": "1Gi"}}]
    api.create(
        LIMIT_RANGES.path(namespace=team.namespace), {"metadata": {"name": "a"}, "spec": {"limits": limits}}
    )
    api.create(deployments_path(team.namespace), deployment("web", 1, egress="100M"))
    api.create(CRON_JOBS.path(namespace=team.namespace), workload("CronJob", "nightly", 3, 100))
    team.wait_charged("500M", "l1.egress")
    plane.kubectl("create", "job", "now", "--from=cronjob/nightly", "-n", team.namespace)
    becomes(
        lambda: [listed_pod["status"]["qosClass"] for listed_pod in objects.pods(team.namespace)],
        ["Burstable"] * 4,
    )
    team.wait_charged("500M", "l1.egress")


def test_creations_that_a_resource_quota_refuses_hold_one_share(plane, objects):
    team = tenant(objects, {"egress": "1G"})
    api, rack = objects.api, objects.unique("rack")
    objects.node(rack, labels={"rack": rack})
    objects.domain(rack, {"rack": rack}, capacity={"egress": "400M"})
    quotas = f"/api/v1/namespaces/{team.namespace}/resourcequotas"
    api.create(quotas, {"metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}})
    api.patch(f"{quotas}/none/status", {"status": {"hard": {"pods": "0"}, "used": {"pods": "0"}}})
    # The API server's admission plugin reads the status from a cache. A dry run reserves nothing.
    probe = pod("probe", egress="100M")
    becomes(
        lambda: "exceeded quota: none" in attempt(lambda: api.create(team.pods, probe, dryRun="All")), True
    )
    for _ in range(10):
        assert "exceeded quota: none" in refusal(api.create, team.pods, pod("web", egress="100M"))
    assert len(api.get(team.ledger)["status"]["reserved"]) == 1

    plane.start_manager()
    api.create(deployments_path(team.namespace), deployment("web", 1, egress="200M", nodeName=rack))
    log = plane.folder / "kube-controller-manager.log"
    becomes(lambda: log.read_text().count("exceeded quota: none") >= 5, True)
    assert api.get(f"{DOMAINS}/{rack}")["status"]["total"]["egress"] == "200M"
    becomes(lambda: api.get(team.ledger)["status"]["total"]["egress"], "500M")


def test_the_new_labels_of_an_orphan_are_reviewed(objects):
    team = tenant(objects, {"egress": "200M"})
    objects.api.create(
        team.pods, pod("orphan", egress="100M", labels={"app": "web", "pod-template-hash": "1"})
    )
    objects.api.create(deployments_path(team.namespace), deployment("web", 1, egress="100M"))
    team.wait_charged("200M")
    relabel = {"metadata": {"labels": {"app": "other"}}}
    assert "has no room" in refusal(objects.api.patch, f"{team.pods}/orphan", relabel)
