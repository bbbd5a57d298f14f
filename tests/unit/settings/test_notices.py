"""Valid input that is probably a mistake gives a warning, in `--check-config` and in status."""

from __future__ import annotations

import pytest

from netqos.koordinator.nodeslo import parse_node_slo
from netqos.settings.loader import parse_documents
from tests.unit.engine.given import composed, pod
from tests.unit.settings.notices import NODE, RULE, WORKLOAD, reported

LEVELS = "policy:\n  levels: {l2: {txMax: 80%}}\n"
WHOLE_POD = {"matchs": [{"type": "ip"}], "actions": [{"action": "bandwidth_max", "value": "10000"}]}


def slo(**classes):
    strategy = {name: {"networkQOS": values} for name, values in classes.items()}
    return parse_node_slo({"spec": {"resourceQOSStrategy": strategy}}, subject="nodeslo a")


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("policy:\n  enable: true\n  levels:\n    l1: {txMax: 10000}\n", 6),
        ("policy:\n  enable: true\n  levels:\n    l1: {rxMax: '10000'}\n", 6),
        ("policy:\n  networkQOSStrategy: {enable: true, nodeBandwidthLimit: {l1: {tx: '10000'}}}\n", 4),
        (WORKLOAD + "  limits: {ingress: 10000}\n", 6),
        (WORKLOAD + f"  rules:\n    egress: [{RULE}]\n", 7),
    ],
)
def test_a_bandwidth_without_a_unit_in_the_file(text, line, tmp_path):
    [finding] = reported(text, tmp_path)
    assert (finding.code, finding.subject) == ("bandwidth-without-unit", f"netqos.yaml line {line}")
    assert "did you mean 10000M?" in finding.message


@pytest.mark.parametrize(
    "text",
    [
        "policy: {enable: true, levels: {l1: {txMax: 10k, rxMax: 5000000}}}",
        "policy: {networkQOSStrategy: {enable: true, nodeBandwidthLimit: {l1: {tx: 10000}}}}",
        WORKLOAD + "  limits: {ingress: 0, egress: 10k}\n",
        LEVELS + "  enable: false\n",
        "policy: {systemPods: true}",
    ],
)
def test_unambiguous_values_give_no_warning(text, tmp_path):
    assert reported(text, tmp_path) == ()


@pytest.mark.parametrize(
    "annotations",
    [
        {"kubernetes.io/egress-bandwidth": "10000"},
        {"koordinator.sh/egress-bandwidth": "10000"},
        {"koordinator.sh/qos-config": {"egress": [WHOLE_POD]}},
        {"koordinator.sh/networkQOS": {"EgressLimit": "10000"}},
    ],
)
def test_a_pod_limit_without_a_unit_applies_with_a_warning(annotations):
    [view] = composed([pod("prod/web", annotations)]).pods
    [finding] = view.findings
    assert (view.limits.tx.bps, finding.code, finding.subject) == (
        10_000,
        "bandwidth-without-unit",
        "pod prod/web",
    )
    assert "did you mean 10000M?" in finding.message


def test_a_bandwidth_without_a_unit_in_a_nodeslo():
    policy, [finding] = slo(beClass={"enable": True, "egressLimit": "10000"})
    assert (policy.levels.l2.ceiling.tx, finding.code) == (10_000, "bandwidth-without-unit")


def test_levels_without_enable(tmp_path):
    [finding] = reported(LEVELS, tmp_path)
    assert (finding.code, finding.subject) == ("levels-not-active", "netqos.yaml line 4")


@pytest.mark.parametrize(
    ("text", "classes", "subjects"),
    [
        (LEVELS, {"beClass": {"enable": True}}, []),
        (LEVELS, {"beClass": {"enable": False}}, []),
        (LEVELS, {"lsClass": {"enable": True}}, ["netqos.yaml line 4"]),
        ("", {"beClass": {"egressLimit": 50}}, ["nodeslo"]),
        ("", {"beClass": {"egressRequest": 0, "egressLimit": 100}}, []),
        ("policy: {enable: true}", {"beClass": {"egressLimit": 50}}, []),
    ],
)
def test_either_source_can_enable_the_amounts_of_the_other(text, classes, subjects):
    result = composed(settings=parse_documents([("netqos.yaml", NODE + text)]), slo=slo(**classes)[0])
    assert [finding.subject for finding in result.findings if finding.code == "levels-not-active"] == subjects


LS = {"enable": True, "egressRequest": 30}


@pytest.mark.parametrize(
    ("classes", "codes"),
    [
        ({"lsClass": LS, "lsrClass": {**LS, "egressRequest": 50}}, ["lsr-class-ignored"]),
        ({"lsClass": {"enable": False}, "lsrClass": LS}, ["lsr-class-ignored"]),
        ({"lsClass": LS, "lsrClass": LS}, []),
        ({"lsClass": LS, "lsrClass": {"enable": False, "egressLimit": 100}}, []),
        ({"lsrClass": LS}, []),
    ],
)
def test_an_ignored_lsr_class_is_reported(classes, codes):
    assert [finding.code for finding in slo(**classes)[1]] == codes


def test_an_ignored_lsr_class_in_the_file_is_reported_with_its_line(tmp_path):
    text = "policy:\n  resourceQOSStrategy:\n    lsClass: {networkQOS: {enable: true}}\n"
    [finding] = reported(text + "    lsrClass: {networkQOS: {enable: true, egressLimit: 50}}\n", tmp_path)
    assert (finding.code, finding.subject) == ("lsr-class-ignored", "netqos.yaml line 6")
