from __future__ import annotations

from contextlib import ExitStack

from hypothesis import given
from hypothesis import strategies as st

from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.placement.room import MBIT, UNKNOWN_MBPS, Rooms
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection
from netqos.settings.values import Settings


def put_node(view, name, mbps, **labels):
    view.nodes.put(name, Node(uid=name, name=name, labels=labels, annotated_bps=mbps and mbps * MBIT))
    return view.nodes.get(name)


def put_pod(view, name, node, bps, *, requested=0):
    claim, requests = Claim(limit_bps=PerDirection(tx=bps, rx=0)), PerDirection(tx=requested, rx=0)
    view.pods.put(
        name, Pod(uid=name, name=name, namespace="", node=node, claim=claim, requested_mbps=requests)
    )
    return view.pods.get(name)


def put_domain(view, name, mbps, **labels):
    spec = {"nodeSelector": {"matchLabels": labels}, "capacity": {"egress": f"{mbps}M"}}
    view.domains.put(name, parse_domain({"metadata": {"name": name}, "spec": spec}))


def test_the_tightest_of_overlapping_domains_bounds_an_offer():
    view = View(Settings())
    node = put_node(view, "a", None, rack="1", zone="z")
    put_node(view, "b", 1000, rack="2", zone="z")
    put_domain(view, "rack", 500, rack="1")
    put_domain(view, "zone", 800, zone="z")
    put_pod(view, "here", "a", 1_500_000, requested=2)
    put_pod(view, "there", "b", 600 * MBIT)
    assert Rooms(view).offer(node) == PerDirection(tx=200, rx=UNKNOWN_MBPS)
    assert Rooms(view).domain_room("rack") == {"egress": 498 * MBIT}


def test_a_pod_fits_within_its_own_full_domain_but_not_into_another():
    view = View(Settings())
    for name, rack in (("a", "1"), ("b", "1"), ("c", "2")):
        put_node(view, name, 1000, rack=rack)
        put_domain(view, f"rack{rack}", 600, rack=rack)
    put_pod(view, "other", "c", MBIT)
    pod = put_pod(view, "web", "a", 600 * MBIT)
    assert [Rooms(view).fits(pod, node) for node in ("b", "c", "gone")] == [True, False, False]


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
