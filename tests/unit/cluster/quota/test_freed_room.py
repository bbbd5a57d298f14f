"""Room that an ended pod leaves is free again soon, and at little cost. Time is virtual."""

from __future__ import annotations

import asyncio
from functools import partial
from unittest.mock import Mock

import pytest

from netqos.cluster.model.resources import PROJECTS
from netqos.cluster.quota import review
from testbed.apiserver.client import ApiError
from testbed.cluster.quotas import refusal
from tests.cluster.quota.sequences import KINDS, workload
from tests.unit.cluster.quota.steps import create, limits, path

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


def submit(cluster, name, *, kind="Pod", mbps=100, replica=1):
    """Return a step that creates an object, and gives `admitted` or the refusal."""

    async def step():
        collection = KINDS[kind].path(namespace="shop")
        try:
            await cluster.create_through(cluster.replicas[replica], collection, workload(kind, name, 1, mbps))
        except ApiError as problem:
            return str(problem)
        return "admitted"

    return step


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


@pytest.mark.parametrize(("count_s", "most_counts", "most_wait_s"), [(0, 9, 0.6), (0.3, 1, 3)])
def test_a_stream_of_true_refusals_is_cheap(full, monkeypatch, *, count_s, most_counts, most_wait_s):
    def slow_count(*arguments, count_ledger=review.count_ledger):
        full.now_s += count_s
        return count_ledger(*arguments)

    count = Mock(wraps=slow_count)
    monkeypatch.setattr(review, "count_ledger", count)
    hub = full.replicas[1].context.hub = Mock(wraps=full.replicas[1].context.hub)
    last_s = full.now_s + 2
    answers = play(full, *((number / 50, submit(full, f"more-{number}")) for number in range(100)))
    assert all("has no room" in answer for answer in answers)
    assert len(hub.mock_calls) <= len(answers)
    assert count.call_count <= most_counts
    assert full.now_s - last_s <= most_wait_s
