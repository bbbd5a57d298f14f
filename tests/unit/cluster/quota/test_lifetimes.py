"""Nothing is deleted by surprise."""

from __future__ import annotations

import pytest

from netqos.cluster.api.client import ApiError
from netqos.cluster.model.documents import format_time
from netqos.cluster.model.keys import EXPIRES_ANNOTATION
from netqos.cluster.model.resources import EVENTS
from netqos.cluster.quota.expiry_loop import ExpiryLoop
from netqos.kube.responses import connection_failure
from testbed.cluster.quotas import refusal
from tests.unit.cluster.quota.steps import create, path, set_quota

HOUR = 3600
WEB = path("Deployment", "web")


def expiring(at_s):
    return {"metadata": {"annotations": {EXPIRES_ANNOTATION: at_s and format_time(at_s)}}}


def run_until_deleted(cluster, loop=None, *, for_s=10**7):
    """Follow the loop's own schedule. Return the seconds until the first warning and the deletion, or None."""
    loop, start_s, warned_s = loop or ExpiryLoop(cluster.context, lambda: cluster.now_s), cluster.now_s, None
    while cluster.now_s <= start_s + for_s:
        next_s = cluster.run(loop.run_once())
        if warned_s is None and cluster.get(EVENTS.path(namespace="shop"))["items"]:
            warned_s = cluster.now_s - start_s
        if WEB not in cluster.objects:
            return warned_s, cluster.now_s - start_s
        cluster.now_s = next_s
    return warned_s, None


@pytest.mark.parametrize("earlier_h", [None, 11], ids=["no annotation", "an earlier extension"])
def test_an_undo_that_moves_the_expiry_into_the_past_is_refused(simulate, earlier_h):
    cluster = simulate(1000, maxLifetime="10h", onExpiry="Delete")
    start_s = cluster.now_s
    create(cluster, "Deployment", "web", 1, 100)
    cluster.now_s += 9 * HOUR
    cluster.patch(WEB, expiring(start_s + 18 * HOUR))
    cluster.now_s += 3 * HOUR
    undo = expiring(earlier_h and start_s + earlier_h * HOUR)
    assert f"replicaset OLD {EXPIRES_ANNOTATION}={format_time(start_s + 18 * HOUR)}" in refusal(
        cluster.patch, WEB, undo
    )
    cluster.patch(WEB, expiring(cluster.now_s + HOUR))
    set_quota(cluster, onExpiry="Report")
    cluster.patch(WEB, undo)


def test_an_expired_workload_can_still_be_edited_and_extended(simulate):
    cluster = simulate(1000, maxLifetime="1h", onExpiry="Delete")
    create(cluster, "Deployment", "web", 2, 100)
    cluster.now_s += 2 * HOUR
    cluster.patch(WEB, {"spec": {"replicas": 1}})
    cluster.patch(WEB, expiring(cluster.now_s + HOUR))


@pytest.mark.parametrize(
    ("kind", "idle", "start"),
    [
        ("Deployment", {"replicas": 0}, {"replicas": 1}),
        ("CronJob", {"suspend": True}, {"suspend": False}),
    ],
)
def test_starting_an_idle_workload_after_its_expiry_needs_an_extension(simulate, kind, idle, start):
    cluster = simulate(1000, maxLifetime="1h", onExpiry="Delete")
    create(cluster, kind, "web", 1, 100, patch={"spec": idle})
    web = path(kind, "web")
    cluster.patch(web, {"spec": start})
    cluster.patch(web, {"spec": idle})
    cluster.now_s += 2 * HOUR
    assert f"set the annotation {EXPIRES_ANNOTATION}" in refusal(cluster.patch, web, {"spec": start})
    cluster.patch(web, {"spec": start, **expiring(cluster.now_s + HOUR)})


def test_an_idle_workload_starts_after_an_expiry_that_is_only_reported(simulate):
    cluster = simulate(1000, maxLifetime="1h", onExpiry="Report")
    create(cluster, "Deployment", "web", 0, 100)
    cluster.now_s += 2 * HOUR
    cluster.patch(WEB, {"spec": {"replicas": 1}})
    assert cluster.charged() > 0


def test_the_warning_comes_a_tenth_of_the_lifetime_before_the_expiry(simulate):
    cluster = simulate(1000, maxLifetime="1h", onExpiry="Delete")
    create(cluster, "Deployment", "web", 1, 100)
    assert run_until_deleted(cluster) == (0.9 * HOUR, HOUR)
    (event,) = cluster.get(EVENTS.path(namespace="shop"))["items"]
    assert (event["reason"], event["type"]) == ("Expiring", "Warning")
    assert f"deleted after {format_time(cluster.now_s)}" in event["message"]


@pytest.mark.parametrize(("lifetime", "notice_s"), [("10h", HOUR), ("30d", 24 * HOUR)])
def test_a_new_or_shortened_lifetime_gives_the_whole_notice(simulate, lifetime, notice_s):
    cluster = simulate(1000)
    create(cluster, "Deployment", "web", 1, 100)
    cluster.now_s += 1000 * HOUR
    set_quota(cluster, maxLifetime=lifetime, onExpiry="Delete")
    assert run_until_deleted(cluster) == (0, notice_s)


def test_an_extension_cancels_the_deletion_and_a_new_leader_warns_again(simulate):
    cluster = simulate(1000, maxLifetime="1h", onExpiry="Delete")
    create(cluster, "Deployment", "web", 1, 100)
    loop = ExpiryLoop(cluster.context, lambda: cluster.now_s)
    run_until_deleted(cluster, loop, for_s=0.95 * HOUR)
    cluster.patch(WEB, expiring(cluster.now_s + HOUR))
    assert run_until_deleted(cluster, loop, for_s=0.95 * HOUR)[1] is None
    cluster.now_s += HOUR
    assert run_until_deleted(cluster)[1] >= 0.1 * HOUR


def test_nothing_is_deleted_while_the_warning_cannot_be_stored(simulate, monkeypatch):
    async def fail(*_):
        raise ApiError(connection_failure("refused"))

    cluster = simulate(1000, maxLifetime="1m", onExpiry="Delete")
    create(cluster, "Deployment", "web", 1, 100)
    monkeypatch.setattr(cluster.context.home, "create", fail)
    assert run_until_deleted(cluster, for_s=120) == (None, None)
