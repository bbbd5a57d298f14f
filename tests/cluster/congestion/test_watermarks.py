"""Taints and evictions on the real scheduler and controller manager. The tests write the load reports."""

from __future__ import annotations

import pytest

from testbed.apiserver.kube import NODES
from testbed.cluster.objects import condition
from testbed.cluster.observing import leaders, metric
from testbed.cluster.plane import DOMAINS
from testbed.waiting import pause, wait_until
from tests.cluster.congestion.pool import WATERMARK, Pool


@pytest.fixture
def scheduling(plane):
    plane.start_scheduler()
    plane.start_manager("deployment", "replicaset", "disruption")
    plane.start_kubelets()


def congest(
    objects, stem, *, mbps=40, hot_age_s=0, cold_age_s=0, watermark=WATERMARK, before=lambda pool: None
):
    """Create a pool with one pod on a node at 95%, and an idle node. Return the pool, the first node and the pod."""
    pool = Pool(objects, stem)
    objects.policy(pool.name, pool.labels, watermark=watermark)
    hot = pool.node("hot")
    pod = pool.deploy("batch")
    before(pool)
    pool.report(pool.node("cold"), 0, age_s=cold_age_s)
    pool.report(hot, 95, [(pod, mbps)], age_s=hot_age_s)
    return pool, hot, pod


def test_nothing_is_evicted_against_a_budget_without_a_better_node_or_on_stale_load(
    controllers, objects, scheduling
):
    def budgets(pool):
        return f"/apis/policy/v1/namespaces/{pool.namespace}/poddisruptionbudgets"

    def forbid(pool):
        spec = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "batch"}}}
        pool.api.create(budgets(pool), {"metadata": {"name": "none"}, "spec": spec})

    cases = {
        "stale": congest(objects, "stale", hot_age_s=601),
        "opt-in": congest(objects, "opt-in", watermark={**WATERMARK, "evict": False}),
        "budget": congest(objects, "budget", before=forbid),
        "large": congest(objects, "large", mbps=90),
        "stale-target": congest(objects, "stale-target", cold_age_s=601),
    }
    # Only both pods together would bring the load under the watermark, and a budget keeps the second.
    pool = Pool(objects, "pair")
    objects.policy(pool.name, pool.labels, watermark=WATERMARK)
    hot = pool.node("hot")
    free, protected = pool.deploy("free"), pool.deploy("batch")
    forbid(pool)
    pool.report(pool.node("cold"), 0)
    pool.report(hot, 95, [(free, 10), (protected, 9)])
    cases["pair"] = pool, hot, free
    for name, why in (
        ("pair", "disruption budget"),
        ("budget", "disruption budget"),
        ("large", "no other node"),
        ("stale-target", "no other node"),
    ):
        pool, hot, _ = cases[name]
        pool.await_event(hot, "NoEviction", why)
    assert [name for name, (pool, hot, _) in cases.items() if not pool.is_tainted(hot)] == ["stale"]
    assert [name for name, (pool, _, pod) in cases.items() if not pool.is_untouched(pod)] == []
    assert metric(leaders(controllers)[0], "evictions_total", result="blocked") > 0

    pool, hot, _ = cases["large"]
    pool.report(hot, 95, age_s=601)
    pool.await_event(hot, "CongestionEnded", "unknown")
    assert not pool.is_tainted(hot)

    pool, hot, pod = cases["budget"]
    pool.api.delete(f"{budgets(pool)}/none")
    pool.await_event(pod["metadata"]["name"], "Evicted", "95% of 100M")
    assert not pool.is_untouched(pod)

    pool, hot, _ = cases["pair"]
    pool.api.delete(f"{budgets(pool)}/none")
    pool.await_event(free["metadata"]["name"], "Evicted")
    assert pool.is_untouched(protected)  # it only had a dry run


def test_a_domain_is_tainted_as_a_whole_and_the_limits_survive_a_leader_change(
    own_controllers, objects, scheduling
):
    controllers = own_controllers.start("--lease-duration=4s")
    pool = Pool(objects, "rack")
    first = pool.node("a1", rack=pool.name)
    web, batch = pool.deploy("web"), pool.deploy("batch")
    second, far = pool.node("a2", rack=pool.name), pool.node("b1")
    foreign = {"key": "example.org/other", "effect": "PreferNoSchedule"}
    pool.api.patch(f"{NODES}/{second}", {"spec": {"taints": [foreign]}})
    objects.domain(pool.name, {"rack": pool.name}, capacity={"egress": "100M"}, watermark=WATERMARK)
    pool.report(far, 0)
    pool.report(second, 40)
    pool.report(first, 50, [(web, 10), (batch, 30)])

    pool.await_event(pool.name, "PodEvicted", batch["metadata"]["name"])
    assert [pool.is_tainted(node_name) for node_name in (first, second, far)] == [True, True, False]
    wait_until(lambda: condition(pool.api.get(f"{DOMAINS}/{pool.name}"), "Congested")["status"] == "True")
    wait_until(lambda: [running_pod["spec"]["nodeName"] for running_pod in pool.running("batch")] == [far])
    pause(
        6
    )  # three times `for`: the report still shows the evicted pod's traffic, and must not cost another pod
    assert pool.is_untouched(web)

    # The rack stays congested because of another pod of the same Deployment.
    pool.api.patch(f"{NODES}/{far}", {"spec": {"unschedulable": True}})
    pool.api.patch(f"/apis/apps/v1/namespaces/{pool.namespace}/deployments/batch", {"spec": {"replicas": 2}})
    wait_until(lambda: len(pool.running("batch")) == 2)
    (sibling,) = (
        running_pod for running_pod in pool.running("batch") if running_pod["spec"]["nodeName"] != far
    )
    controllers.kill(*leaders(controllers))
    pool.api.patch(f"{NODES}/{far}", {"spec": {"unschedulable": False}})
    for node in (first, second):
        pool.report(node, 45, [(sibling, 30)])
    pool.await_event(pool.name, "NoEviction", "last 30 minutes")
    assert pool.events(first, "CongestionEnded") == []

    pool.report(first, 20)
    pool.await_event(pool.name, "CongestionEnded", "65% of 100M")
    wait_until(lambda: not pool.is_tainted(first) and not pool.is_tainted(second))
    assert pool.api.get(f"{NODES}/{second}")["spec"]["taints"] == [foreign]


@pytest.mark.parametrize(("flag", "evicted"), [("--mode=warn", 0), ("--max-evictions=1", 1)])
def test_the_mode_and_the_rate_limit_bound_evictions(own_controllers, objects, scheduling, *, flag, evicted):
    (replica,) = own_controllers.start(flag, replicas=1).replicas
    cases = [congest(objects, "limited") for _ in range(2)]
    wait_until(lambda: all(pool.is_tainted(hot) for pool, hot, _ in cases))
    if not evicted:
        cases[0][0].await_event(cases[0][2]["metadata"]["name"], "WouldEvict")
    wait_until(lambda: metric(replica, "evictions_total") == evicted)
    pause(5)
    assert sum(not pool.is_untouched(pod) for pool, _, pod in cases) == evicted
