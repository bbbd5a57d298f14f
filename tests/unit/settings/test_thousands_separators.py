"""A dot that may be a thousands separator stays a decimal point, with a warning that names both readings."""

import pytest

from netqos.koordinator.annotations import BURSTS, PACKET_RATES
from netqos.koordinator.nodeslo import parse_node_slo
from netqos.model.inputs import NodeFacts
from netqos.model.levels import Level
from netqos.model.quantities import format_bandwidth
from netqos.settings.loader import parse_documents
from tests.unit.engine.given import composed, only, pod
from tests.unit.settings.notices import RULE, WORKLOAD, reported

EGRESS = "koordinator.sh/egress-bandwidth"
LEVEL = "policy: {{enable: true, levels: {{l2: {{{}}}}}}}"


def assert_names(findings, applied, other):
    [finding] = findings
    assert finding.code == "ambiguous-number"
    assert f"means {applied}; did you mean {other}?" in finding.message


def rules(match):
    return {"egress": [{"matchs": [match], "actions": [{"action": "bandwidth_max", "value": "1.500M"}]}]}


@pytest.mark.parametrize(
    ("text", "applied", "other"),
    [
        (LEVEL.format("rxPodPacketRate: 20.000"), "20", "20000"),
        (LEVEL.format("txPodPacketRate: '12.345'"), "13", "12345"),
        (LEVEL.format("txMax: 500.000 Mbit/s, txMin: 200M"), "500M", "500000M"),
        (WORKLOAD + "  limits: {egressPacketRate: 100.000}", "100", "100000"),
        (WORKLOAD + "  limits: {egress: 10M, egressBurst: 1.500Ki}", "1.5Ki", "1500Ki"),
        (WORKLOAD + f"  rules: {{egress: [{RULE.replace('10000', '1.500M')}]}}", "1.5M", "1500M"),
    ],
)
def test_in_the_file(text, applied, other, tmp_path):
    findings = [finding for finding in reported(text, tmp_path) if finding.code == "ambiguous-number"]
    assert_names(findings, applied, other)
    assert findings[0].subject == f"netqos.yaml line {3 + text.count(chr(10))}"


def test_the_value_in_the_file_keeps_its_meaning():
    settings = parse_documents([("netqos.yaml", LEVEL.format("rxPodPacketRate: 20.000"))])
    assert settings.pod_packet_rates[Level.L2].rx == 20


def test_a_total_in_the_file():
    settings = parse_documents([("netqos.yaml", "node: {bandwidth: {tx: auto 10.000M, rx: 1G}}")])
    assert_names(settings.notices, "10M", "10000M")


def test_a_name_is_no_number():
    assert parse_documents([("netqos.yaml", "node: {name: 20.000, uplinks: [100.200]}")]).notices == ()


@pytest.mark.parametrize(
    ("annotations", "applied", "other"),
    [
        ({PACKET_RATES.rx: "20.000"}, "20", "20000"),
        ({PACKET_RATES.tx: "1.000k"}, "1k", "1000k"),
        ({EGRESS: "10M", BURSTS.tx: "2.000k"}, "2k", "2000k"),
        ({EGRESS: "1.500M"}, "1.5M", "1500M"),
        ({"koordinator.sh/networkQOS": {"egressLimit": "1.500M"}}, "1.5M", "1500M"),
        ({"koordinator.sh/qos-config": rules({"type": "ip"})}, "1.5M", "1500M"),
        ({"koordinator.sh/qos-config": rules({"type": "port", "expr": "80"})}, "1.5M", "1500M"),
    ],
)
def test_in_an_annotation(annotations, applied, other):
    _, view = only(composed([pod("prod/web", annotations)]))
    assert_names(view.findings, applied, other)


def test_the_value_of_an_annotation_keeps_its_meaning():
    desired, _ = only(composed([pod("prod/web", {PACKET_RATES.rx: "20.000", EGRESS: "1.500M"})]))
    assert (desired.packet_rates.rx, desired.limits_bps.tx) == (20, 1_500_000)


@pytest.mark.parametrize(
    "annotations",
    [
        *({PACKET_RATES.tx: text} for text in ("20", "20000", "20.5", "20.0000", "2000.000", "20.000M")),
        *({EGRESS: text} for text in ("1.5M", "0.500M", "0.500G", format_bandwidth(1_234_000))),
    ],
)
def test_a_value_with_one_likely_reading_is_silent(annotations):
    assert only(composed([pod("prod/web", annotations)]))[1].findings == ()


@pytest.mark.parametrize(
    "spec",
    [
        {"systemStrategy": {"totalNetworkBandwidth": "2.500M"}},
        {"networkQOSStrategy": {"nodeBandwidthLimit": {"hw": {"tx": "2.500M"}}}},
        {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": "2.500M"}}}},
    ],
)
def test_in_a_nodeslo(spec):
    assert_names(parse_node_slo({"spec": spec}, subject="nodeslo a")[1], "2.5M", "2500M")


def test_in_the_annotation_of_a_node():
    findings = composed(node=NodeFacts(name="a", bandwidth_annotation="2.500M")).findings
    assert_names([finding for finding in findings if finding.code == "ambiguous-number"], "2.5M", "2500M")
