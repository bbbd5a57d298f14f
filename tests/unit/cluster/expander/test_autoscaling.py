"""Offers and the expander beside a model of the cluster autoscaler."""

from __future__ import annotations

import math
import random

import pytest

from netqos.cluster.model.placement import Mode
from testbed.cluster.quotas import repeats
from tests.unit.cluster.expander.autoscaler_model import NODE_CPUS, Cluster


@pytest.mark.parametrize("requested", [0, 50], ids=["from before the install", "raised limits"])
@pytest.mark.parametrize(("mode", "nodes"), [(Mode.AUTOSCALED, 3), (Mode.STRICT, 2)])
def test_pods_that_claim_more_than_they_request_end_autoscaling_only_in_strict(requested, mode, nodes):
    cluster = Cluster(mode)
    for node in cluster.rack("a", nodes=2) * 2:
        cluster.pod(400, node=node, requested=requested, cpus=2)
    cluster.pod(400)
    cluster.run(300)
    assert (cluster.sizes, len(cluster.pending)) == ({"a": nodes}, 3 - nodes)


def nearly_full_rack(capacity="1500M", mode=Mode.AUTOSCALED, **flags):
    cluster = Cluster(mode, **flags)
    (node,) = cluster.rack("a", nodes=1, capacity={"egress": capacity})
    cluster.pod(600, node=node)
    for _ in range(8):
        cluster.pod(600)
    return cluster


@pytest.mark.parametrize(("capacity", "added", "placed"), [("1100M", 0, 0), ("1500M", 8, 1), ("5400M", 8, 8)])
def test_a_rack_gets_nodes_unless_none_of_the_pods_fits(capacity, added, placed):
    cluster = nearly_full_rack(capacity, expander=True)
    cluster.run(1200)
    assert (cluster.sizes, len(cluster.pending)) == ({"a": 1 + added}, 8 - placed)


@pytest.mark.parametrize(
    ("racks", "capacity", "pods", "max_nodes", "bought"),
    [(2, "1500M", 4, None, 6), (4, "6G", 40, None, 100), (2, "1500M", 4, 2, 4)],
)
def test_pods_that_fit_only_into_several_racks_cost_empty_nodes(*, racks, capacity, pods, max_nodes, bought):
    """The figures are those of docs/cluster/autoscaler.md."""
    cluster = Cluster(Mode.AUTOSCALED, expander=True, quotas=True)
    for name in "abcd"[:racks]:
        cluster.rack(name, nodes=0, capacity={"egress": capacity}, maxNodes=max_nodes)
    for _ in range(pods):
        cluster.pod(600)
    cluster.run(100 * racks)
    assert (sum(cluster.sizes.values()), cluster.pending) == (bought, [])


@pytest.mark.parametrize("seed", range(repeats(100)))
def test_no_pod_stays_pending_while_a_rack_has_bandwidth_for_it(seed):
    """Congestion, `maxNodes` and cached templates may keep a pod waiting, and are left out."""
    cluster, chance = Cluster(Mode.AUTOSCALED, expander=True, cache_s=0), random.Random(seed)
    free = {name: chance.randrange(500, 4001, 250) for name in "abc"[: chance.randint(1, 3)]}
    for name, mbps in free.items():
        cluster.rack(name, nodes=chance.randint(0, 2), capacity={"egress": f"{mbps}M"})
    for _ in range(chance.randint(1, 2)):
        for _ in range(chance.randint(1, 6)):
            cluster.pod(chance.choice([0, 100, 300, 600, 600, 900]), cpus=chance.randint(1, NODE_CPUS))
        cluster.run(chance.choice([10, 70, 120]))

    def stranded():
        room = dict(free)
        for pod in cluster.view.pods.values():
            if pod.node:
                room[cluster.view.nodes.get(pod.node).labels["rack"]] -= pod.requested_mbps.tx
        assert min(room.values()) >= 0
        return [pod.name for pod in cluster.pending if pod.requested_mbps.tx <= max(room.values())]

    for _ in range(60):
        if stranded():
            cluster.run(10)
    assert stranded() == []


def test_without_the_expander_a_full_rack_gets_empty_nodes():
    cluster = nearly_full_rack()
    cluster.run(120)
    assert (cluster.sizes["a"] > 8, len(cluster.pending)) == (True, 7)


def test_in_the_mode_off_the_expander_ignores_the_capacity():
    cluster = Cluster(Mode.OFF, expander=True)
    (node,) = cluster.rack("a", nodes=1, capacity={"egress": "500M"})
    for where in (node, ""):
        cluster.pod(600, node=where, requested=0, cpus=NODE_CPUS)
    cluster.run(120)
    assert (cluster.sizes, cluster.pending) == ({"a": 2}, [])


def full_racks(racks, pods, **flags):
    """Return a cluster with racks of (nodes, maxNodes), and pending pods that each need a node."""
    cluster = Cluster(Mode.AUTOSCALED, expander=True, **flags)
    for name, (nodes, limit) in racks.items():
        for node in cluster.rack(name, nodes=nodes, maxNodes=limit):
            cluster.pod(100, node=node, cpus=NODE_CPUS)
    for _ in range(pods):
        cluster.pod(100, cpus=NODE_CPUS)
    return cluster


def test_a_scale_up_that_was_split_frees_its_reservation_once_it_has_landed():
    cluster = full_racks({"a": (1, 2), "b": (1, 4)}, 3, balance=True, quotas=True)
    cluster.run(100)
    assert cluster.sizes == {"a": 2, "b": 3}
    cluster.pod(100, cpus=NODE_CPUS)
    cluster.run(100)
    assert (cluster.sizes, cluster.pending) == ({"a": 2, "b": 4}, [])


def test_the_pods_that_a_cut_scale_up_left_out_get_their_nodes_at_once():
    cluster = full_racks({"a": (1, 2), "b": (4, 7)}, 3, balance=True, quotas=True)
    cluster.run(120)
    assert (cluster.sizes, cluster.pending) == ({"a": 2, "b": 6}, [])


def test_a_scale_up_that_was_cut_frees_its_reservation_once_no_more_nodes_join():
    cluster = full_racks({"a": (1, 2), "b": (4, 7)}, 3, balance=True, quotas=True)
    cluster.run(10)
    for pod in cluster.pending:  # their successors have no part in the reservation
        cluster.view.pods.put(pod.name, None)
        cluster.pod(100, cpus=NODE_CPUS)
    cluster.run(90)
    assert cluster.sizes == {"a": 2, "b": 4}
    cluster.run(300)
    assert (cluster.sizes, cluster.pending) == ({"a": 2, "b": 6}, [])


def test_the_nodes_of_an_earlier_scale_up_do_not_free_a_later_reservation():
    cluster = full_racks({"a": (1, 3), "b": (1, 3)}, 2)
    for _ in range(3):
        cluster.run(40)
        for _ in range(2):
            cluster.pod(100, cpus=NODE_CPUS)
    cluster.run(600)
    assert cluster.sizes == {"a": 3, "b": 3}


@pytest.mark.parametrize(("quotas", "nodes"), [(False, 1), (True, 2)])
def test_a_capacity_quota_counts_only_once_the_autoscaler_has_validated_it(quotas, nodes):
    cluster = full_racks({"a": (1, 2)}, 5, quotas=quotas)
    cluster.run(300)
    assert cluster.sizes == {"a": nodes}


# The autoscaling limits in docs/limits.md, each with its workaround.


@pytest.mark.parametrize(("cache_s", "nodes"), [(math.inf, 0), (60, 1)])
def test_an_empty_group_forgets_a_low_offer_only_with_a_short_cache(cache_s, nodes):
    cluster = Cluster(Mode.AUTOSCALED, cache_s=cache_s)
    (node,) = cluster.rack("a", nodes=1, capacity={"egress": "100M"})
    cluster.run(10)
    assert cluster.scale_down(node)
    cluster.rack("a", nodes=0, capacity={"egress": "5G"})
    cluster.pod(600)
    cluster.run(300)
    assert cluster.sizes == {"a": nodes}


@pytest.mark.parametrize(("capacity", "pending"), [("500M", 1), ("1G", 0)])
def test_scale_down_beside_a_rack_needs_room_there_for_a_whole_node(capacity, pending):
    cluster = Cluster(Mode.AUTOSCALED, expander=True)
    cluster.rack("a", nodes=2, capacity={"egress": capacity})
    (node,) = cluster.rack("b", nodes=1)
    for _ in range(2):
        cluster.pod(400, node=node)
    assert cluster.scale_down(node)
    cluster.run(10)
    assert len(cluster.pending) == pending


@pytest.mark.parametrize(("capacity", "is_removed"), [("900M", False), ("1800M", True)])
def test_scale_down_inside_a_rack_needs_room_there_for_a_whole_node(capacity, is_removed):
    cluster = Cluster(Mode.AUTOSCALED)
    nodes = cluster.rack("a", nodes=2, capacity={"egress": capacity})
    for node in nodes:
        cluster.pod(400, node=node)
    assert cluster.scale_down(nodes[0]) == is_removed
