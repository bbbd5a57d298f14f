from __future__ import annotations

import math
from contextlib import ExitStack
from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from netqos.cluster.placement.offers import Offers
from netqos.cluster.placement.room import MBIT, UNKNOWN_MBPS, Rooms
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection
from netqos.settings.values import Settings
from tests.unit.cluster.placement.objects import put_domain, put_node, put_pod


def test_the_tightest_of_overlapping_domains_bounds_an_offer():
    view = View(Settings())
    node = put_node(view, "a", None, rack="1", zone="z")
    put_node(view, "b", 1000, rack="2", zone="z")
    put_domain(view, "rack", 500, rack="1")
    put_domain(view, "zone", 800, zone="z")
    put_pod(view, "here", "a", 1_500_000, requested=2)
    put_pod(view, "there", "b", 600 * MBIT)
    assert Rooms(view).offer(node) == PerDirection(tx=200, rx=UNKNOWN_MBPS)
    assert Rooms(view).domain_room("rack") == {"egress": 498.5 * MBIT}


def test_a_pod_fits_within_its_own_full_domain_but_not_into_another():
    view = View(Settings())
    for name, rack in (("a", "1"), ("b", "1"), ("c", "2")):
        put_node(view, name, 1000, rack=rack)
        put_domain(view, f"rack{rack}", 600, rack=rack)
    put_pod(view, "other", "c", MBIT)
    pod = put_pod(view, "web", "a", 600 * MBIT)
    assert [Rooms(view).fits(pod, node) for node in ("b", "c", "gone")] == [True, False, False]


def test_the_room_that_victims_leave_is_offered_only_on_the_preemptors_node():
    view = View(Settings())
    nodes = [put_node(view, name, 1000, rack="1") for name in "abc"]
    put_domain(view, "rack", 600, rack="1")
    for name, node in (("a1", "a"), ("a2", "a"), ("b1", "b")):
        put_pod(
            view, name, node, 200 * MBIT, requested=200, priority=-1, is_terminating=True, deletion_s=math.inf
        )
    put_pod(view, "large", "", 400 * MBIT, nominated_node="a")
    put_pod(view, "small", "", 200 * MBIT, nominated_node="b")
    for victim in ("a1", "b1", "a2"):
        view.pods.put(victim, None)
        assert [Rooms(view).offer(node).tx for node in nodes] == [400, 200, 0]


def test_a_nominee_keeps_its_room_beside_a_terminating_pod_that_is_not_its_victim():
    view = View(Settings())
    nodes = [put_node(view, name, 1000, rack="1") for name in "abc"]
    put_domain(view, "rack", 300, rack="1")
    put_pod(view, "leaving", "a", 200 * MBIT, requested=200, is_terminating=True, deletion_s=math.inf)
    for node in "ab":
        put_pod(view, f"waits-{node}", "", 100 * MBIT, nominated_node=node)
    assert [Rooms(view).offer(node).tx for node in nodes] == [300, 100, 0]


def test_only_an_offer_that_misleads_nobody_is_lowered_late():
    context = create_context(Options(), Settings())
    view = context.view
    put_domain(view, "rack", 500, rack="1")
    published = PerDirection(tx=500, rx=1000)
    for name in "ab":
        node = put_node(view, name, 1000, rack="1")
        view.nodes.put(name, replace(node, capacity_mbps=published, allocatable_mbps=published))
    with ExitStack() as stack:
        offers = Offers(context, stack)

        def due(now_s):
            return [node.name for node in offers.due(now_s)]

        put_pod(view, "web", "a", 100 * MBIT, requested=100)
        assert [due(now_s) for now_s in (0, 9, 10)] == [[], [], ["b"]]
        for request, expected in ((400, []), (401, ["b"]), (500, ["b"]), (501, [])):
            put_pod(view, "waiting", "", request * MBIT, requested=request)
            assert due(20) == expected
        put_domain(view, "rack", 501, rack="1")
        assert due(20) == ["a"]  # more room is offered at once
        put_pod(view, "raised", "b", 600 * MBIT)
        assert "b" in due(20)  # the node itself no longer has the room


NODES, RACKS, MBPS = st.sampled_from("ab"), st.sampled_from("12"), st.integers(1, 2000)
STEPS = st.one_of(
    st.builds(
        lambda *a, rack: lambda view: put_node(view, *a, rack=rack), NODES, st.none() | MBPS, rack=RACKS
    ),
    st.builds(lambda *a, rack: lambda view: put_domain(view, *a, rack=rack), RACKS, MBPS, rack=RACKS),
    st.builds(
        lambda *a: lambda view: put_pod(view, *a[:3], requested=a[3]),
        st.sampled_from("pq"),
        NODES,
        st.integers(0, 10**9),
        MBPS,
    ),
    st.builds(
        lambda name, node: lambda view: put_pod(view, name, "", 300 * MBIT, nominated_node=node),
        st.sampled_from("pq"),
        NODES,
    ),
    st.builds(lambda name: lambda view: view.pods.put(name, None), st.sampled_from("pq")),
    st.builds(lambda name: lambda view: view.nodes.put(name, None), NODES),
)


@given(st.lists(STEPS, max_size=12))
def test_followed_offers_equal_fresh_ones_and_cover_the_requests(steps):
    view = View(Settings())
    followed = Rooms(view)
    with ExitStack() as stack:
        followed.follow(stack)
        for step in steps:
            step(view)
            for node in view.nodes.values():
                assert followed.offer(node) == Rooms(view).offer(node)
                assert followed.offer(node).tx >= sum(
                    pod.requested_mbps.tx for pod in view.pods_by_node.get(node.name)
                )
