"""What stays of a reservation when the autoscaler asks again for some of its pods."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.cluster.expander.plan import MAX_LISTED_PODS, plan
from netqos.cluster.expander.scale_ups import FIELD, Census, approved_options, expected
from netqos.cluster.expander.wire import decode_request
from netqos.cluster.model.placement import Mode
from netqos.cluster.model.records import owner_of
from netqos.cluster.placement.room import MBIT, Rooms
from netqos.settings.values import Settings
from testbed.cluster.autoscaler import encode_request, field
from tests.unit.cluster.expander.autoscaler_model import Cluster

TEMPLATE = field(1, field(11, field(1, b"rack") + field(2, b"a")))
LIMIT = field(12, field(1, b"koordinator.sh/egress-bandwidth") + field(2, b"100M"))


@pytest.fixture
def cluster():
    cluster = Cluster(Mode.AUTOSCALED)
    cluster.rack("a", nodes=0, capacity={"egress": "10G"})
    return cluster


def ask(cluster, *options, knows_pods=True, after_s=10):
    """Offer groups of (nodes, pod names), and return the nodes and Mbit/s that each reservation then expects."""

    def encoded(name):
        return field(1, field(1, name.encode()) + field(5, name.encode()) + field(6, b"1") + LIMIT)

    groups = [
        (str(number), nodes, list(map(encoded, names))) for number, (nodes, names) in enumerate(options)
    ]
    request = encode_request(groups, {group: TEMPLATE for group, _, _ in groups})
    view = cluster.view
    rack = view.domains.get("a")
    cluster.now_s += after_s
    waiting = cluster.pending if knows_pods else None
    answer = plan(decode_request(request, Settings()), view, [rack], {}, waiting=waiting, now_s=cluster.now_s)
    merged = rack.status.get(FIELD, {}) | answer.entries["a"]
    rack = replace(rack, status={FIELD: {key: entry for key, entry in merged.items() if entry}})
    view.domains.put("a", rack)
    rests = expected(rack, Census(view.nodes.values(), Rooms(view), cluster.now_s))
    return sorted((rest.nodes, rest.claims_bps.tx // MBIT) for rest in rests.values())


@pytest.mark.parametrize(("knows_pods", "rests"), [(True, [(1, 100)]), (False, [(1, 100), (2, 200)])])
def test_a_deleted_pod_frees_its_node_only_if_the_waiting_pods_are_known(cluster, knows_pods, rests):
    waiting = cluster.pod(100)
    ask(cluster, (2, [waiting, "deleted"]))
    assert ask(cluster, (1, [waiting]), knows_pods=knows_pods) == rests


@pytest.mark.parametrize(("gates", "rests"), [((), [(1, 100), (1, 100)]), (("queue",), [(1, 100)])])
def test_another_waiting_pod_may_have_taken_the_node_unless_it_is_gated(cluster, gates, rests):
    first = cluster.pod(100)
    ask(cluster, (1, [first]))
    other = cluster.pod(100)
    cluster.view.pods.put(other, replace(cluster.view.pods.get(other), gates=gates))
    assert ask(cluster, (1, [first])) == rests


@pytest.mark.parametrize(("kind", "rests"), [("Job", [(1, 100), (1, 100)]), ("DaemonSet", [(1, 100)])])
def test_the_waiting_pod_of_a_daemonset_takes_no_new_node(cluster, kind, rests):
    first = cluster.pod(100)
    ask(cluster, (1, [first]))
    other = cluster.pod(100)
    owner = owner_of({"metadata": {"ownerReferences": [{"kind": kind, "uid": "1", "controller": True}]}})
    cluster.view.pods.put(other, replace(cluster.view.pods.get(other), owner=owner))
    assert ask(cluster, (1, [first])) == rests


def test_a_second_attempt_at_one_request_reserves_once(cluster):
    pods = [cluster.pod(100) for _ in range(4)]
    ask(cluster, (2, pods[:2]))
    assert ask(cluster, (2, pods[:2]), after_s=0) == [(2, 200)]


def test_a_reservation_of_0_9_0_counts_in_full(cluster):
    pod = cluster.pod(100)
    ask(cluster, (1, [pod]))
    (entry,) = cluster.view.domains.get("a").status[FIELD].values()
    entry.update(pods=entry.pop("options")[0]["pods"], podsVersion=1)
    assert ask(cluster, (1, [pod])) == [(1, 100), (1, 100)]


def test_pods_that_share_nodes_keep_them_all(cluster):
    pods = [cluster.pod(100) for _ in range(6)]
    ask(cluster, (2, pods))
    assert ask(cluster, (1, pods[:3])) == [(1, 300), (2, 300)]


def test_nodes_that_have_joined_do_not_use_up_the_remainder(cluster):
    pods = [cluster.pod(100) for _ in range(4)]
    ask(cluster, (4, pods))
    for name in pods[:2]:
        node = cluster._add_node("a", created_s=cluster.now_s, is_ready=True)
        cluster.view.pods.put(name, replace(cluster.view.pods.get(name), node=node))
    assert ask(cluster, (1, pods[3:])) == [(1, 100), (1, 100)]


def test_the_option_that_was_not_asked_for_again_may_be_the_one_that_was_taken(cluster):
    pods = [cluster.pod(100) for _ in range(5)]
    assert ask(cluster, (2, pods[:2]), (1, pods[2:])) == [(2, 300)]
    assert ask(cluster, (2, pods[:2])) == [(2, 200), (2, 300)]


def test_the_pods_that_a_smaller_option_left_out_are_not_counted_twice(cluster):
    pods = [cluster.pod(100) for _ in range(4)]
    ask(cluster, (4, pods), (3, pods[:3]))
    assert ask(cluster, (1, pods[3:])) == [(1, 100), (3, 300)]


def test_a_reservation_with_too_many_pods_lists_some_of_them(cluster):
    pods = [f"web-{number}" for number in range(MAX_LISTED_PODS + 1)]
    for _ in range(2):
        assert ask(cluster, (50, pods)) == [(50, 10_000)]
    (entry,) = cluster.view.domains.get("a").status[FIELD].values()
    assert [len(option.pods) for option in approved_options(entry)] == [MAX_LISTED_PODS]


def test_a_pod_of_another_option_does_not_free_the_nodes_of_deleted_pods(cluster):
    """The autoscaler may have taken the first option, whose nodes are coming although its pods are gone."""
    waiting = cluster.pod(100)
    ask(cluster, (4, [f"deleted-{number}" for number in range(4)]), (1, [waiting]))
    assert [nodes for nodes, _mbps in ask(cluster, (1, [waiting]))] == [1, 4]
