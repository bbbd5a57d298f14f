"""The ranking of options, and the reservations of scale-ups."""

from __future__ import annotations

import math
from collections import Counter

import pytest

from netqos.cluster.expander.choice import DomainState, rank
from netqos.cluster.expander.scale_ups import Census, expected
from netqos.cluster.expander.wire import Option
from netqos.cluster.model.documents import format_time
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.model.records import Node
from netqos.cluster.placement.room import Rooms
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection
from netqos.settings.selectors import Selector
from netqos.settings.values import Settings


def domain(name, *, egress=math.inf, ingress=math.inf, **fields):
    selector = Selector.model_validate({"matchLabels": {name: "yes"}})
    values = {"max_nodes": math.inf, "nodes": 0, "reserved": {}} | fields
    return DomainState(name=name, selector=selector, room_bps=PerDirection(tx=egress, rx=ingress), **values)


def option(group, domains=None, *, count=1, claims=((100, 0),)):
    return Option(
        group=group,
        count=count,
        labels=dict.fromkeys(group if domains is None else domains, "yes"),
        claims_bps=Counter(PerDirection(tx=tx, rx=rx) for tx, rx in claims),
        pods=frozenset(),
    )


def best(options, domains):
    choices, _ = rank(options, domains)
    return [option.group for option in choices[0].options] if choices else []


@pytest.mark.parametrize(
    ("state", "asked", "is_kept"),
    [
        ({"is_congested": True}, {}, False),
        ({"max_nodes": 5, "nodes": 3}, {"count": 2}, True),
        ({"max_nodes": 5, "nodes": 3}, {"count": 3}, False),
        ({"max_nodes": 5, "nodes": 3, "reserved": {"others": 1}}, {"count": 2}, False),
        ({"max_nodes": 5, "nodes": 4, "is_capped": True}, {"count": 9}, True),
        ({"max_nodes": 5, "nodes": 5, "is_capped": True}, {}, False),
        ({"egress": 99}, {}, False),
        ({"egress": 99}, {"claims": [(100, 0), (99, 0)]}, True),
        ({"egress": -5}, {"claims": [(0, 100)]}, True),
        ({"egress": 0}, {"claims": []}, True),
        ({"egress": 199}, {"count": 2, "claims": [(100, 0)] * 2}, True),
        ({"egress": 200}, {"count": 2, "claims": [(100, 0)] * 9}, True),
        ({"egress": 100}, {"count": 3, "claims": [(100, 0)] * 3 + [(0, 100)]}, True),
        ({"egress": 100, "max_nodes": 1, "is_capped": True}, {"count": 3, "claims": [(100, 0)] * 3}, True),
        ({"egress": 199, "reserved_bps": {"others": PerDirection(tx=100, rx=0)}}, {}, False),
    ],
    ids=str,
)
def test_one_domain(state, asked, is_kept):
    assert best([option("a", **asked)], [domain("a", **state)]) == (["a"] if is_kept else [])


def test_a_drop_tells_existing_from_reserved_nodes():
    _, (drop,) = rank([option("a")], [domain("a", max_nodes=4, nodes=3, reserved={"others": 1})])
    assert "3 existing and 1 reserved" in drop.reason


def test_a_pod_must_fit_all_overlapping_domains():
    domains = [domain("a", egress=10), domain("b", ingress=10)]
    assert best([option("ab", claims=[(100, 0), (0, 100)])], domains) == []


@pytest.mark.parametrize(
    ("worse", "better"),
    [
        ({"egress": 200, "max_nodes": 9}, {"egress": 300, "max_nodes": 2}),
        ({"ingress": 300, "max_nodes": 2}, {"ingress": 200, "max_nodes": 9}),
        ({"nodes": 1, "reserved": {"others": 2}}, {"nodes": 2}),
    ],
    ids=["bandwidth", "unclaimed direction", "balance"],
)
def test_the_domain_with_most_room_wins(worse, better):
    assert best([option("a"), option("b")], [domain("a", **worse), domain("b", **better)]) == ["b"]


def test_all_groups_of_the_best_domain_are_kept_under_their_largest_count():
    options = [option("small", "a", count=4), option("b"), option("large", "a", count=2)]
    choices, _ = rank(options, [domain("a", egress=300), domain("b", egress=200)])
    assert ([option.group for option in choices[0].options], choices[0].count) == (["small", "large"], 4)


@pytest.mark.parametrize("place", ["a", "b"])
def test_an_option_that_fits_whole_wins_over_more_room(place):
    options = [option("part", "a", claims=[(100, 0), (900, 0)]), option("whole", place)]
    assert best(options, [domain("a", egress=300), domain("b", egress=200)]) == ["whole"]


def test_a_group_outside_all_domains_is_unlimited():
    assert best([option("a"), option("free", "")], [domain("a", egress=300)]) == ["free"]


@pytest.mark.parametrize(
    ("nodes", "now_s", "rest"),
    [(3, 0, {"a": 2, "b": 3}), (1, 0, {"a": 2, "b": 3}), (6, 0, {"b": 2}), (8, 0, {}), (3, 950, {"b": 3})],
)
def test_reservations_are_used_up_in_order_and_expire(nodes, now_s, rest):
    """The entries have the format of version 0.1.0."""
    entries = {
        "a": {"nodes": 2, "target": 5, "until": format_time(900)},
        "b": {"nodes": 3, "target": 8, "until": format_time(1000)},
        "broken": "text",
    }
    view, rack = (
        View(Settings()),
        parse_domain({"metadata": {"name": "rack"}, "status": {"scaleUps": entries}}),
    )
    view.domains.put("rack", rack)
    census = Census([Node(uid="", name=str(number)) for number in range(nodes)], Rooms(view), now_s)
    assert {key: awaited.nodes for key, awaited in expected(rack, census).items()} == rest
