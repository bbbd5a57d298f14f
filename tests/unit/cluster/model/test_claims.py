"""A claim is what the agent would enforce."""

from __future__ import annotations

import json

import pytest

from netqos.cluster.model.claims import claim_of, resolve, to_mbps
from netqos.model.inputs import NamespaceRule
from netqos.model.levels import Direction, Level, PerDirection
from netqos.settings.loader import parse_documents
from netqos.settings.values import Settings
from tests.unit.cluster.model.projects import parse_defaults

EGRESS, NETWORK_QOS = "koordinator.sh/egress-bandwidth", "koordinator.sh/networkQOS"
LEVEL, CLASS = "koordinator.sh/net-qos-class", "koordinator.sh/qosClass"
SETTINGS = Settings(namespaces=(NamespaceRule(match=("shop",), levels=frozenset(Level)),))
DEFAULTS = parse_defaults({"level": "l1", "egress": "50M", "ingress": "60M", "group": "search"})


def claim(annotations=None, labels=None, settings=SETTINGS, **spec):
    template = {"metadata": {"annotations": annotations, "labels": labels}, "spec": spec}
    return claim_of(template, "shop", settings)


@pytest.mark.parametrize(
    ("annotations", "bps"),
    [
        ({}, 0),
        ({EGRESS: "10M"}, 10**7),
        ({EGRESS: "0", "kubernetes.io/egress-bandwidth": "10M"}, 0),
        ({EGRESS: "broken", "kubernetes.io/egress-bandwidth": "20M"}, 2 * 10**7),
        ({EGRESS: "10M", NETWORK_QOS: '{"egressLimit": "1G"}'}, 10**9),
        ({EGRESS: "10M", NETWORK_QOS: '{"egressLimit": 100}'}, 0),
    ],
)
def test_the_limit_follows_the_agents_precedence_and_a_percentage_is_no_claim(annotations, bps):
    assert claim(annotations).limit_bps == PerDirection(tx=bps, rx=0)


def test_the_level_follows_the_configured_table():
    settings = parse_documents(
        [("netqos.yaml", "{classes: {LS: l0}, policy: {namespaces: [{match: [shop], levels: [l0]}]}}")]
    )
    assert claim(labels={CLASS: "LS"}).level is Level.L1
    assert claim(labels={CLASS: "LS"}, settings=settings).level is Level.L0
    assert claim().level is Level.L2
    assert claim(containers=[{"resources": {"requests": {"cpu": "1"}}}]).level is Level.L1


@pytest.mark.parametrize(
    ("allowed_in", "limit", "default", "bps"),
    [
        ("shop", None, None, 10**7),
        ("other", None, None, 0),
        ("shop", "8M", None, 8 * 10**6),
        ("shop", None, "7M", 7 * 10**6),
        ("shop", "20M", "7M", 10**7),
    ],
)
def test_minimums_count_as_far_as_the_agent_enforces_them(allowed_in, limit, default, bps):
    policy = {"policy": {"namespaces": [{"match": [allowed_in], "minimum": True}]}}
    rule = {
        "matchs": [{"type": "ip", "expr": "10.0.0.0/8"}],
        "actions": [{"action": "bandwidth_min", "value": "5M"}],
    }
    annotations = {"koordinator.sh/qos-config": json.dumps({"egress": [rule, rule]})}
    pod_claim = claim(
        annotations | ({EGRESS: limit} if limit else {}),
        settings=parse_documents([("netqos.yaml", json.dumps(policy))]),
    )
    if default:
        pod_claim = pod_claim.with_defaults(parse_defaults({"egress": default}))
    assert pod_claim.minimum_bps == PerDirection(tx=bps, rx=0)


@pytest.mark.parametrize(
    ("limit", "default", "expected"),
    [
        (None, None, {Level.L0: 5 * 10**6, Level.L2: 2 * 10**6}),
        ("20M", None, {Level.L2: 7 * 10**6}),
        (None, "6M", {Level.L2: 6 * 10**6}),
    ],
)
def test_a_minimum_counts_under_the_level_that_its_rule_gets(limit, default, expected):
    def rule(network, **actions):
        listed = [{"action": name, "value": value} for name, value in actions.items()]
        return {"matchs": [{"type": "ip", "expr": network}], "actions": listed}

    policy = {"policy": {"namespaces": [{"match": ["shop"], "levels": ["l0", "l2"], "minimum": True}]}}
    rules = [
        rule("10.0.0.0/8", bandwidth_min="5M", **{"qos-class": "l0"}),
        rule("11.0.0.0/8", bandwidth_min="2M"),
    ]
    pod_claim = claim(
        {"koordinator.sh/qos-config": json.dumps({"egress": rules})} | ({EGRESS: limit} if limit else {}),
        settings=parse_documents([("netqos.yaml", json.dumps(policy))]),
    ).with_defaults(parse_defaults({"egress": default} if default else {}))
    assert pod_claim.minimums_by_level(Direction.TX) == expected
    assert pod_claim.minimums_by_level(Direction.RX) == {}


def test_defaults_apply_only_where_the_pod_says_nothing():
    silent = claim().with_defaults(DEFAULTS)
    assert (silent.level, silent.limit_bps, silent.group) == (
        Level.L1,
        PerDirection(tx=5 * 10**7, rx=6 * 10**7),
        "search",
    )
    own = claim({EGRESS: "0", LEVEL: "l2", "netqos.koordinator.sh/group": "ads"}).with_defaults(DEFAULTS)
    assert (own.level, own.limit_bps, own.group) == (Level.L2, PerDirection(tx=0, rx=6 * 10**7), "ads")


def test_replicas_share_one_claim():
    assert claim({EGRESS: "10M", "other": "a"}) is claim({EGRESS: "10M", "other": "b"})


def test_the_verdict_on_a_template_has_the_agents_findings():
    template = {"metadata": {"annotations": {EGRESS: "10Mbps", "koordinator.sh/ingres-bandwidth": "1M"}}}
    assert {finding.code for finding in resolve(template, "shop", SETTINGS).findings} == {
        "invalid-limit",
        "unknown-key",
    }


def test_megabits_round_up():
    assert [to_mbps(bps) for bps in (0, 1, 10**6, 10**6 + 1)] == [0, 1, 1, 2]
