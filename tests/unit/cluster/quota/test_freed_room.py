"""Room that an ended pod leaves is free again soon, and at little cost. Time is virtual."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from unittest.mock import Mock

import pytest

from netqos.cluster.model.resources import DOMAINS, PROJECTS
from netqos.cluster.placement.guard import DomainGuard
from netqos.cluster.placement.room import Rooms
from netqos.cluster.quota import review
from testbed.apiserver.client import ApiError
from testbed.cluster.quotas import refusal
from tests.cluster.quota.sequences import KINDS, generated, workload
from tests.unit.cluster.quota.steps import add_rack, create, limits, path

ENDED = {"status": {"phase": "Succeeded"}}


@pytest.fixture
def full(simulate):
    """A quota of 300M with the pods a, b and c."""
    cluster = simulate(300, replicas=2, has_virtual_time=True)
    for name in "abc":
        create(cluster, "Pod", name, 1, 100)
    cluster.resync()
    return cluster


def play(cluster, *timeline):
    """Start each step at its time in seconds, and return the results."""

    async def start(at_s, step):
        await asyncio.sleep(at_s)
        result = step()
        return await result if asyncio.iscoroutine(result) else result

    async def start_all():
        return await asyncio.gather(*(start(*entry) for entry in timeline))

    return cluster.run(start_all())


def submit(cluster, name, *, kind="Pod", mbps=100, replica=1, **fields):
    """Return a step that creates an object, and gives `admitted` or the refusal."""

    async def step():
        collection = KINDS[kind].path(namespace="shop")
        try:
            await cluster.create_through(
                cluster.replicas[replica], collection, workload(kind, name, 1, mbps, **fields)
            )
        except ApiError as problem:
            return str(problem)
        return "admitted"

    return step


def slow_counts(cluster, monkeypatch, count_s):
    """Let each count of a quota take this long, and return the mock that records them."""

    def slow_count(*arguments, count_ledger=review.count_ledger):
        cluster.now_s += count_s
        return count_ledger(*arguments)

    count = Mock(wraps=slow_count)
    monkeypatch.setattr(review, "count_ledger", count)
    return count


def seconds_to_refuse(cluster, mbps=100, **fields):
    start_s = cluster.now_s
    assert "has no room" in refusal(create, cluster, "Pod", "more", 1, mbps, **fields)
    return cluster.now_s - start_s


@pytest.mark.parametrize("recount_s", [0.4, 1.0, 2.0])
@pytest.mark.parametrize("kind", ["Pod", "Job"])
def test_a_successor_gets_the_room_of_an_ended_pod(full, kind, recount_s):
    full.edit(path("Pod", "a"), ENDED)
    answer, _ = play(full, (0.3, submit(full, "next", kind=kind)), (recount_s, full.leader.run_once))
    assert (answer, full.charged()) == ("admitted", 300)


def test_rivals_get_only_the_room_that_was_freed(full):
    end = partial(full.delete, gracePeriodSeconds=0)
    end(path("Pod", "a"))
    rivals = [(0.3, submit(full, f"next-{number}", replica=number % 2)) for number in range(10)]
    recounts = [(at_s, full.leader.run_once) for at_s in (1, 2)]
    answers = play(full, *rivals, *recounts, (1.01, partial(end, path("Pod", "b"))))
    assert (answers.count("admitted"), limits(full)) == (2, [100] * 3)


def test_a_request_that_waited_is_judged_by_the_present_defaults(full):
    def set_default(egress):
        full.edit(PROJECTS.path("shop"), {"spec": {"defaults": {"egress": egress}}})

    set_default("100M")
    full.edit(path("Pod", "a"), ENDED)
    job = submit(full, "next", kind="Job", mbps=None)
    answer, *_ = play(full, (0, job), (0.8, partial(set_default, "200M")), (1, full.leader.run_once))
    assert "asked 200M, used 200M" in answer


def test_without_a_leader_the_ledger_decides(full):
    full.edit(path("Pod", "a"), ENDED)
    start_s = full.now_s
    assert "used 300M" in refusal(create, full, "Pod", "next", 1, 100)
    assert full.now_s - start_s < 3


@pytest.mark.parametrize(("count_s", "most_counts", "most_wait_s"), [(0, 9, 0.6), (0.3, 1, 1.4)])
def test_a_stream_of_true_refusals_is_cheap(full, monkeypatch, *, count_s, most_counts, most_wait_s):
    count = slow_counts(full, monkeypatch, count_s)
    hub = full.replicas[1].context.hub = Mock(wraps=full.replicas[1].context.hub)
    last_s = full.now_s + 2
    answers = play(full, *((number / 50, submit(full, f"more-{number}")) for number in range(100)))
    assert all("has no room" in answer for answer in answers)
    assert len(hub.mock_calls) <= len(answers)
    assert count.call_count <= most_counts
    assert full.now_s - last_s <= most_wait_s


@pytest.mark.parametrize("kind", ["Pod", "Job"])
@pytest.mark.parametrize("is_owned", [False, True], ids=["labelled", "owned by an operator"])
def test_waiting_tasks_are_refused_quickly_at_a_quiet_quota(full, kind, is_owned):
    body = workload(kind, "task", 1, 100, labels={"run": "nightly"})
    if kind == "Job":
        body["spec"]["selector"] = {"matchLabels": {"batch.kubernetes.io/controller-uid": "generated"}}
    for _ in range(20):
        start_s = full.now_s
        collection = KINDS[kind].path(namespace="shop")
        assert "has no room" in refusal(full.create, collection, generated(body) if is_owned else body)
        assert full.now_s - start_s < 0.15


def test_a_successor_is_not_judged_by_the_count_for_an_earlier_refusal(full):
    end = partial(full.edit, path("Pod", "a"), ENDED)
    early, _, successor, _ = play(
        full, (0, submit(full, "early")), (0.12, end), (0.13, submit(full, "next")), (1, full.leader.run_once)
    )
    assert "has no room" in early
    assert successor == "admitted"


@pytest.mark.parametrize(("read_s", "lag_s"), [(0, 0.09), (0.1, 0.45)], ids=["idle", "loaded"])
def test_a_successor_may_come_before_the_watch_has_the_end_of_its_predecessor(full, read_s, lag_s):
    hub = full.replicas[1].context.hub

    async def read_slowly(path, *, read=hub.get, **_):
        await asyncio.sleep(read_s)
        return await read(path)

    hub.get = read_slowly
    with full.lagging():
        full.edit(path("Pod", "a"), ENDED)
        answer, *_ = play(full, (0, submit(full, "next")), (lag_s, full.catch_up), (1, full.leader.run_once))
    assert answer == "admitted"


def test_an_owner_waits_longer_for_the_orphans_that_it_will_adopt(simulate):
    cluster = simulate(100, has_virtual_time=True)
    with cluster.lagging():
        create(cluster, "Pod", "db-0", 1, 100, labels={"app": "db"})
        owner = submit(cluster, "db", kind="StatefulSet", replica=0)
        assert play(cluster, (0, owner), (0.4, cluster.catch_up))[0] == "admitted"


def count_rack(cluster):
    """Store the usage of the rack, as the leader's loop for domains does."""
    used = {"egress": str(Rooms(cluster.context.view).domain_usage("rack")["egress"])}
    cluster.edit(
        DOMAINS.path("rack"), {"status": {"used": {"default": used}, "total": used, "reserved": None}}
    )


@pytest.fixture(params=["no quota", "free quota", "full quota"])
def full_rack(simulate, request):
    """A domain of 100M with the pod a."""
    cluster = simulate(100 if request.param == "full quota" else 10_000, replicas=2, has_virtual_time=True)
    if request.param == "no quota":
        cluster.edit(PROJECTS.path("shop"), {"spec": {"grants": {"quotas": []}}})
    add_rack(cluster, 100)
    create(cluster, "Pod", "a", 1, 100, nodeName="node")
    cluster.resync()
    count_rack(cluster)
    return cluster


def test_one_of_the_successors_in_a_full_domain_gets_the_room(full_rack):
    rivals = [(0, submit(full_rack, f"next-{n}", replica=n % 2, nodeName="node")) for n in range(6)]
    recounts = [(0.9, full_rack.leader.run_once), (1, partial(count_rack, full_rack))]
    with full_rack.lagging():
        full_rack.edit(path("Pod", "a"), ENDED)
        answers = play(full_rack, *rivals, (0.05, full_rack.catch_up), *recounts)
    assert answers.count("admitted") == 1


def test_a_full_domain_refuses_quickly_with_the_words_of_a_quota(full_rack):
    start_s = full_rack.now_s
    message = refusal(create, full_rack, "Pod", "more", 1, 100, nodeName="node")
    assert 'is forbidden: exceeded quota: NetworkDomain "rack"' in message
    assert full_rack.now_s - start_s < 0.15


def test_a_domain_with_room_is_not_counted(full, monkeypatch):
    add_rack(full, 1000)
    count_rack(full)
    full.edit(path("Pod", "a"), ENDED)
    monkeypatch.setattr(DomainGuard, "_count", count := Mock())
    seconds_to_refuse(full, nodeName="node")
    count.assert_not_called()


def test_all_ledgers_share_the_time_for_counts(simulate, monkeypatch):
    cluster = simulate(100, scope="Project", has_virtual_time=True)
    for namespace in ("shop", "other"):
        create(cluster, "Pod", "a", 1, 100, namespace=namespace)
    cluster.resync()
    count = slow_counts(cluster, monkeypatch, 0.3)
    for namespace in ("shop", "other"):
        seconds_to_refuse(cluster, namespace=namespace)
    assert count.call_count == 1


def test_a_successor_is_admitted_while_counts_pause(full, monkeypatch):
    slow_counts(full, monkeypatch, 0.3)
    seconds_to_refuse(full)
    full.edit(path("Pod", "a"), ENDED)
    assert play(full, (0, submit(full, "next")), (1.1, full.leader.run_once))[0] == "admitted"


def test_a_request_above_the_limit_needs_no_count(full, monkeypatch):
    slow_counts(full, monkeypatch, 0.3)
    assert seconds_to_refuse(full, 301) < 0.6


def test_no_request_waits_for_the_reservation_of_a_failed_write(simulate):
    cluster = simulate(100, has_virtual_time=True)
    cluster.fails_later = lambda _pod: True
    refusal(create, cluster, "Pod", "failed", 1, 100)
    cluster.now_s += 3
    cluster.resync()
    assert seconds_to_refuse(cluster) < 0.6


def test_a_successor_gets_the_room_of_a_pod_that_ended_before_its_recount(simulate):
    cluster = simulate(100, replicas=2, has_virtual_time=True)
    create(cluster, "Pod", "a", 1, 100)
    cluster.edit(path("Pod", "a"), ENDED)
    assert play(cluster, (0, submit(cluster, "next")), (1, cluster.leader.run_once))[0] == "admitted"


def test_warn_mode_waits_for_no_recount(full):
    full.context.options = replace(full.context.options, mode="warn")
    full.edit(path("Pod", "a"), ENDED)
    assert seconds_to_refuse(full) < 0.6


def test_a_failed_count_leaves_the_refusal(full, monkeypatch):
    monkeypatch.setattr(review, "count_ledger", Mock(side_effect=ValueError))
    assert seconds_to_refuse(full) < 0.6
