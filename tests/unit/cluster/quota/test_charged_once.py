"""Each pod is charged once, whoever owns it and however often its creation fails."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from netqos.cluster.model.resources import JOBS, QUOTAS
from netqos.cluster.quota import review
from testbed.apiserver.client import ApiError
from testbed.cluster.quotas import refusal
from tests.cluster.quota.sequences import KINDS, Sequence, backup, owned_by, workload
from tests.unit.cluster.quota.simulation import merged
from tests.unit.cluster.quota.steps import add_rack, create, limits, path, set_quota
from tests.unit.cluster.quota.stock_controllers import settle, step


@pytest.mark.parametrize("kind", ["StatefulSet", "ReplicaSet", "Deployment"])
def test_an_owner_that_adopts_its_orphans_adds_no_claim(simulate, kind):
    surge = 100 * (kind == "Deployment")
    cluster = simulate(300 + surge)
    first = create(cluster, kind, "db", 3, 100)
    settle(cluster)
    cluster.delete(path(kind, "db"), propagationPolicy="Orphan")
    settle(cluster)
    assert cluster.charged() == 300
    refusal(create, cluster, kind, "another", 3, 100)
    cluster.create(KINDS[kind].path(namespace="shop"), backup(first))
    assert cluster.charged() == 300 + surge
    settle(cluster)
    assert Sequence(cluster, "shop", 0, None).at_rest() == ([], 300 + surge)


@pytest.mark.parametrize(("kind", "charge"), [("StatefulSet", 200), ("Deployment", 300)])
def test_a_backup_is_restored_into_a_full_quota_in_any_order(simulate, kind, charge):
    source = simulate(charge)
    create(source, kind, "db", 2, 100)
    settle(source)
    for order in itertools.permutations(map(backup, Sequence(source, "shop", 0, None).objects())):
        cluster = simulate(charge)
        for document in order:
            cluster.create(KINDS[document["kind"]].path(namespace="shop"), document)
        assert cluster.charged() == charge
        settle(cluster)
        assert (limits(cluster), cluster.charged()) == ([100, 100], charge)


def test_a_stateful_set_adopts_only_pods_with_its_name(simulate):
    cluster = simulate(100)
    create(cluster, "Pod", "stray", 1, 100, labels={"app": "db"})
    refusal(create, cluster, "StatefulSet", "db", 1, 100)


def test_an_owner_that_comes_before_the_watch_has_its_orphans_waits_for_them(simulate, monkeypatch):
    cluster = simulate(100)
    monkeypatch.setattr(review, "_VIEW_LAG_S", 30)

    async def create_owner():
        asyncio.get_running_loop().call_later(0.05, cluster.catch_up)
        sets = KINDS["StatefulSet"].path(namespace="shop")
        await cluster.create_through(cluster.replicas[0], sets, workload("StatefulSet", "db", 1, 100))

    monkeypatch.setattr(review, "_SHARE_S", 30)
    monkeypatch.setattr(review, "PATIENCE_S", 90)
    with cluster.lagging():
        create(cluster, "Pod", "db-0", 1, 100, labels={"app": "db"})
        cluster.run(create_owner())
    assert cluster.charged() == 100


def job_of(cron_job, name):
    return merged(workload("Job", name, 3, 100), owned_by(cron_job))


def test_a_job_from_an_idle_cron_job_runs_within_its_charge(simulate):
    cluster = simulate(500)
    nightly = create(cluster, "CronJob", "nightly", 3, 100)
    cluster.create(JOBS.path(namespace="shop"), job_of(nightly, "now"))
    settle(cluster)
    assert (limits(cluster), cluster.charged()) == ([100] * 3, 300)
    assert "CronJob nightly" in refusal(cluster.create, JOBS.path(namespace="shop"), job_of(nightly, "again"))


def test_two_replicas_do_not_give_one_charge_to_two_jobs(simulate, monkeypatch):
    monkeypatch.setattr(review, "_SHARE_S", 0.1)
    cluster = simulate(500, replicas=2)
    nightly, jobs = create(cluster, "CronJob", "nightly", 3, 100), JOBS.path(namespace="shop")
    cluster.resync()
    with cluster.lagging():
        cluster.create(jobs, job_of(nightly, "a"))
        refusal(cluster.run, cluster.create_through(cluster.replicas[1], jobs, job_of(nightly, "b")))
    assert cluster.charged() == 300


def test_retries_of_one_creation_share_a_reservation(simulate):
    cluster = simulate(1000)
    cluster.fails_later = lambda document: document["metadata"]["namespace"] == "shop"
    for _ in range(10):
        assert "ResourceQuota" in refusal(create, cluster, "Pod", "web", 1, 100)
    assert (cluster.charged(), len(cluster.ledger().reserved)) == (100, 1)
    create(cluster, "Pod", "web", 1, 900, namespace="other")


def test_a_controllers_retries_hold_its_missing_pods_in_a_rack_and_nothing_in_the_quota(simulate):
    cluster = simulate(1000)
    reserved = add_rack(cluster, 400)
    cluster.fails_later = lambda document: document["kind"] == "Pod"
    create(cluster, "ReplicaSet", "web", 1, 200, nodeName="node")
    for _ in range(10):
        step(cluster)
    assert (reserved(), cluster.charged(), cluster.refusals) == (200, 200, [])


def test_failed_creations_of_changing_owners_hold_at_most_the_quota_in_a_rack(simulate):
    cluster = simulate(200)
    reserved = add_rack(cluster, 1000)
    cluster.fails_later = lambda document: document["kind"] == "Pod"
    for name in "abcd":
        create(cluster, "ReplicaSet", name, 1, 200, nodeName="node")
        step(cluster)
        cluster.delete(path("ReplicaSet", name))
        cluster.resync()
    assert reserved() == 200


def test_simultaneous_pods_of_one_owner_each_reserve_in_a_rack(simulate):
    cluster = simulate(300)
    reserved = add_rack(cluster, 1000)
    create(cluster, "ReplicaSet", "web", 3, 100, nodeName="node")
    set_quota(cluster, hard={"egress": "100M"})
    with cluster.lagging():
        step(cluster)
        assert reserved() == 300


def test_a_ledger_of_the_first_release_is_used_as_it_is(simulate):
    """A replica of that release, which may still run, needs the same fields in return."""
    cluster = simulate(1000)
    entry = {
        "cluster": "default",
        "delta": {"egress": "200M"},
        "until": "2100-01-01T00:00:00Z",
        "review": "0a1b2c3d",
    }
    stored = {
        "used": {"default": {"egress": "300M"}, "west": {"egress": "400M"}},
        "reserved": {"7c9e@1729": {**entry, "base": {"egress": "100M"}}},
        "observed": {"default": {"pods": "1"}},
        "total": {"egress": "900M", "ingress": "0"},
    }
    cluster.edit(QUOTAS.path("uplink"), {"status": stored})
    with pytest.raises(ApiError, match="asked 101M, used 900M"):
        create(cluster, "Pod", "web", 1, 101)
    uid = create(cluster, "Pod", "web", 1, 100)["metadata"]["uid"]
    status = cluster.get(QUOTAS.path("uplink"))["status"]
    added = status["reserved"].pop(f"{uid}@0")
    assert {**status, "total": stored["total"]} == stored
    assert (added["cluster"], added["delta"]["egress"], "until" in added) == ("default", "100M", True)
