"""Totals and baselines by the Node's labels, from the text of `node.pools`."""

from dataclasses import replace

import pytest

from netqos.model.levels import Direction, PerDirection
from netqos.parsing.issues import InvalidConfiguration
from netqos.runtime.startup.validation import config_warnings
from netqos.settings.loader import parse_documents
from tests.unit.engine.given import NODE, G, M, codes, composed, slo

POOLS = """
  {nodeSelector: {matchLabels: {type: small, zone: a}}, bandwidth: {tx: 2G}},
  {nodeSelector: {matchLabels: {type: small}}, bandwidth: {tx: 3Gbit, rx: 4G}, baseline: 750M},
  {nodeSelector: {matchExpressions: [{key: type, operator: NotIn, values: [metal]}]}, bandwidth: {rx: 5G}}
"""
NIC = (9800 * M, "nic")
SMALL = replace(NODE, labels=(("type", "small"),))


def read(pools=POOLS, more="{}"):
    text = f"policy: {{enable: true}}\nkubernetes: {{enable: true}}\nnode: {{baseline: 1G, pools: [{pools}]}}"
    return parse_documents([("netqos.yaml", text), ("more.yaml", more)])


def totals(result):
    return [
        (result.desired.directions[direction].total_bps, result.total_sources[direction])
        for direction in Direction
    ]


@pytest.mark.parametrize(
    ("labels", "expected", "baseline"),
    [
        ((("type", "small"), ("zone", "a")), [(2 * G, "pool"), NIC], G),
        ((("type", "small"),), [(3 * G, "pool"), (4 * G, "pool")], 750 * M),
        ((), [NIC, (5 * G, "pool")], G),
        ((("type", "metal"),), [NIC, NIC], G),
        (None, [NIC, NIC], G),
    ],
)
def test_only_the_first_match_applies_and_omitted_values_use_the_next_source(labels, expected, baseline):
    result = composed(settings=read(), node=replace(NODE, labels=labels))
    findings = ["pool-not-matched"] if labels == (("type", "metal"),) else []
    assert (totals(result), result.baseline_bps, codes(result.findings)) == (expected, baseline, findings)


MISSPELT = """
  {nodeSelector: {matchLabels: {type: c7.metal}}, bandwidth: {tx: 9G}},
  {nodeSelector: {matchLabels: {type: m5.lrage}}, bandwidth: {tx: 2G}}
"""


@pytest.mark.parametrize(
    ("last_entry", "labels", "parts"),
    [
        ("", {"type": "m5.large"}, ["no entry matches", "node.pools[1]", "'m5.lrage'", "has 'm5.large'"]),
        ("", {"kind": "m5.large"}, ["no entry matches", "no such label"]),
        (", {nodeSelector: {}}", {"type": "m5.large"}, ["node.pools[2] applies", "'m5.lrage'"]),
        (", {nodeSelector: {}}", {"type": "t3.nano"}, []),
        (", {nodeSelector: {matchLabels: {type: m5.large}}}", {"type": "m5.large"}, []),
    ],
)
def test_a_node_that_misses_its_pool_names_the_closest_entry(last_entry, labels, parts):
    node = replace(NODE, labels=tuple(labels.items()))
    findings = composed(settings=read(MISSPELT + last_entry), node=node).findings
    assert codes(findings) == (["pool-not-matched"] if parts else [])
    assert [part for part in parts if part not in findings[0].message] == []


def test_an_annotation_or_a_nodeslo_that_overrides_the_pool_is_reported():
    (finding,) = composed(settings=read(), node=replace(SMALL, bandwidth_annotation="7G")).findings
    assert (finding.code, finding.subject) == ("pool-overridden", "node.pools[1]")
    assert all(part in finding.message for part in ("annotation", "7G instead of 3G", "7G instead of 4G"))
    assert "network-bandwidth-" in finding.hint
    (finding,) = composed(
        settings=read(), node=SMALL, slo=slo(total=PerDirection(tx=6 * G, rx=None))
    ).findings
    assert ("NodeSLO" in finding.message, "ingress" in finding.message) == (True, False)


def test_the_annotation_and_a_nodeslos_stated_total_win_and_keep_the_baseline():
    by_slo = composed(settings=read(), node=SMALL, slo=slo(total=PerDirection(tx=6 * G, rx=None)))
    assert totals(by_slo) == [(6 * G, "nodeslo"), (4 * G, "pool")]
    annotated = composed(settings=read(), node=replace(SMALL, bandwidth_annotation="7G"))
    assert (totals(annotated), annotated.baseline_bps) == ([(7 * G, "annotation")] * 2, 750 * M)


@pytest.mark.parametrize("baseline", ["auto", "20G"])
def test_an_unused_baseline_is_reported_by_its_entry(baseline):
    (finding,) = composed(settings=read(f"{{nodeSelector: {{}}, baseline: {baseline}}}"), node=SMALL).findings
    assert (finding.code, "node.pools[0].baseline" in finding.message) == ("baseline-not-used", True)


@pytest.mark.parametrize("value", ["10Gbps", "2.500M", "007", ""])
def test_a_label_that_looks_like_a_bandwidth_stays_text(value):
    settings = read(f'{{nodeSelector: {{matchLabels: {{bandwidth: "{value}"}}}}, bandwidth: {{tx: 2G}}}}')
    result = composed(settings=settings, node=replace(NODE, labels=(("bandwidth", value),)))
    assert (result.total_sources.tx, result.findings) == ("pool", ())


@pytest.mark.parametrize(
    ("entry", "path", "advice"),
    [
        ("bandwidth: {tx: 1G}", "nodeSelector", "missing"),
        ("nodeSelector: {type: small}", "nodeSelector.type", "matchLabels"),
        ("nodeSelector: {matchLabels: {spot: true}}", "nodeSelector.matchLabels.spot", "quotes"),
        (
            "nodeSelector: {matchExpressions: [{key: a, operator: In}]}",
            "nodeSelector.matchExpressions[0]",
            "values",
        ),
        ("nodeSelector: {}, bandwidth: auto", "bandwidth", "node.bandwidth"),
        ("nodeSelector: {}, bandwidth: 5M", "bandwidth", "allowSmallTotal"),
        ("nodeSelector: {}, bandwidth: {tx: auto 1G}", "bandwidth.tx", "node.bandwidth"),
        ("nodeSelector: {}, bandwidth: {rx: 5M}", "bandwidth.rx", "allowSmallTotal"),
        ("nodeSelector: {}, baseline: 5M", "baseline", "allowSmallTotal"),
    ],
)
def test_an_invalid_entry_is_rejected_at_its_key(entry, path, advice):
    with pytest.raises(InvalidConfiguration) as raised:
        read(f"{{{entry}}}")
    (problem,) = raised.value.located
    assert (problem.line, problem.path) == (3, f"node.pools[0].{path}")
    assert advice in problem.message + problem.hint


def test_an_entry_behind_a_wider_one_is_reported():
    (notice,) = read(POOLS + ", {nodeSelector: {matchLabels: {type: small, zone: b}}}").notices
    assert all(key in notice.message for key in ("node.pools[3]", "node.pools[1]"))


def test_pools_without_kubernetes_are_reported():
    assert codes(composed(settings=read(more="kubernetes: {enable: false}")).findings) == ["invalid-policy"]


def test_the_check_warns_of_a_guarantee_that_a_pool_cannot_give():
    warnings = list(config_warnings(read(more="policy: {levels: {l1: {txMin: 2.5G}}}")))
    assert {(finding.subject, "node.pools[0]" in finding.message) for finding in warnings} == {
        ("more.yaml line 1", True)
    }
