"""The four kinds, and the selectors and constraints that choose nodes."""

from __future__ import annotations

import pytest

from netqos.cluster.model.kinds import parse_domain, parse_policy, parse_project, parse_quota, winning_policy
from netqos.cluster.model.selectors import Taint, constraints_of
from netqos.settings.selectors import Selector


@pytest.mark.parametrize(
    ("parse", "spec", "place"),
    [
        (parse_project, {}, "spec.grants"),
        (parse_project, {"grants": {"levels": ["l7"]}}, "spec.grants.levels[0]"),
        (parse_quota, {"hard": {"cpu": "1"}}, "spec.hard.cpu"),
        (parse_quota, {"hard": {"egress": "10Mbps"}}, "spec.hard.egress"),
        (parse_quota, {"maxLifetime": "soon"}, "spec.maxLifetime"),
        (parse_policy, {"watermark": {"high": 50, "low": 60}}, "spec.watermark"),
        (
            parse_policy,
            {"nodeSelector": {"matchExpressions": [{"key": "a", "operator": "In"}]}},
            "spec.nodeSelector",
        ),
        (parse_domain, {"nodeSelector": {"matchLabels": {"rack=a": "a"}}}, "spec.nodeSelector.matchLabels"),
        (parse_domain, {"nodeSelector": {"matchLabels": {"rack": "a b"}}}, "spec.nodeSelector.matchLabels"),
        (
            parse_domain,
            {"nodeSelector": {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a,b"]}]}},
            "spec.nodeSelector.matchExpressions[0].values[0]",
        ),
        (parse_domain, {"maxNodes": -1}, "spec.maxNodes"),
        (parse_domain, "text", "spec"),
    ],
)
def test_a_broken_object_is_kept_with_the_place_of_its_error(parse, spec, place):
    parsed = parse({"metadata": {"name": "a", "uid": "1"}, "spec": spec, "status": {"used": {}}})
    assert (parsed.name, parsed.spec, parsed.status) == ("a", None, {"used": {}})
    assert parsed.error.startswith(place)


def test_a_quotas_error_does_not_call_0_unlimited():
    assert "or 0, which allows nothing" in parse_quota({"spec": {"hard": {"egress": 500}}}).error


def test_a_selector_takes_prefixed_keys_and_empty_values():
    labels = {"node-role.kubernetes.io/edge": "", "topology.kubernetes.io/zone": "eu-1a", "Rack_1": "A.1"}
    assert parse_domain({"spec": {"nodeSelector": {"matchLabels": labels}}}).spec.node_selector.matches(
        labels
    )


def test_quantities_and_durations_are_converted():
    spec = parse_quota({"spec": {"hard": {"l1.egress": "5G", "ingress": 0}, "maxLifetime": "168h"}}).spec
    assert (spec.hard, spec.max_lifetime) == ({"l1.egress": 5 * 10**9, "ingress": 0}, 168 * 3600)


def test_the_highest_priority_wins_and_then_the_first_name():
    def policy(name, **spec):
        return parse_policy({"metadata": {"name": name}, "spec": spec})

    policies = [
        policy("c", priority=5),
        policy("b", priority=5),
        policy("a"),
        policy("batch", priority=9, nodeSelector={"matchLabels": {"pool": "batch"}}),
        policy("broken", priority=99, overcommit="much"),
    ]
    assert [winning_policy(policies, labels).name for labels in ({}, {"pool": "batch"})] == ["b", "batch"]
    assert winning_policy([], {}) is None


@pytest.mark.parametrize(
    ("operator", "values", "expected"),
    [
        ("In", ["a"], [True, False, False]),
        ("NotIn", ["a"], [False, True, True]),
        ("Exists", [], [True, True, False]),
        ("DoesNotExist", [], [False, False, True]),
    ],
)
def test_selector_operators(operator, values, expected):
    selector = Selector.model_validate(
        {"matchExpressions": [{"key": "rack", "operator": operator, "values": values}]}
    )
    assert [selector.matches(labels) for labels in ({"rack": "a"}, {"rack": "b"}, {})] == expected


def test_node_affinity_terms_are_alternatives_and_an_empty_one_matches_nothing():
    terms = [
        {},
        {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]},
        {"matchExpressions": [{"key": "cores", "operator": "Gt", "values": ["8"]}]},
    ]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    constraints = constraints_of({"affinity": {"nodeAffinity": required}})
    nodes = [
        ("n1", {}),
        ("n2", {"cores": "16"}),
        ("n2", {"cores": "8"}),
        ("n2", {"cores": "many"}),
        ("n2", {}),
    ]
    assert [constraints.selects(*node) for node in nodes] == [True, True, False, False, False]


def test_only_hard_taints_need_a_toleration():
    constraints = constraints_of({"tolerations": [{"key": "gpu", "value": "yes"}]})
    taints = [
        Taint(key="gpu", value="yes", effect="NoExecute"),
        Taint(key="other", effect="PreferNoSchedule"),
        Taint(key="gpu", value="no", effect="NoSchedule"),
    ]
    assert [constraints.admits("n", {}, [taint]) for taint in taints] == [True, True, False]
