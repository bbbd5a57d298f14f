"""Totals on paravirtual NICs, and the sources of the baseline."""

import re
from dataclasses import replace

import pytest
import yaml

from netqos.engine.node.baseline import baseline_label
from netqos.errors import Rejected
from netqos.kube.nodes import parse_node
from netqos.model.inputs import Toggle
from netqos.model.levels import PerDirection
from netqos.settings.loader import parse_documents
from netqos.settings.values import KubernetesSettings
from testbed.environment import ROOT
from tests.unit.engine.given import NODE, SETTINGS, UPLINK, G, M, codes, composed

VIRTUAL = replace(NODE, uplinks=(replace(UPLINK, is_paravirtual=True),))


def chart(bps):
    kubernetes = KubernetesSettings(enable=Toggle.ON)
    return replace(SETTINGS, bandwidth=PerDirection(tx=bps, rx=None), kubernetes=kubernetes)


@pytest.mark.parametrize(
    ("node", "stated_g", "total", "severities"),
    [
        (VIRTUAL, 25, 25 * G, []),
        (VIRTUAL, 10, 9800 * M, []),
        (VIRTUAL, 1, 9800 * M, ["warning"]),
        (NODE, 25, 9800 * M, ["info"]),
        (NODE, 1, 9800 * M, ["info"]),
        (replace(VIRTUAL, bandwidth_annotation="40G"), 25, 40 * G, []),
    ],
)
def test_only_a_higher_total_beats_a_paravirtual_speed(node, stated_g, total, severities):
    result = composed(settings=chart(stated_g * G), node=node)
    assert result.desired.directions.tx.total_bps == total
    assert [finding.severity.value for finding in result.findings] == severities
    for finding in result.findings:
        assert (finding.code, finding.subject) == ("total-replaced-by-nic", "tx")
        assert f"worker-1 node.koordinator.sh/network-bandwidth={stated_g}G" in finding.hint


@pytest.mark.parametrize(
    ("provider", "example", "nic", "totals"),
    [
        ("Azure", 0, {"speed_bps": 50 * G, "is_paravirtual": True}, (12 * G, 49 * G)),
        ("GCP", 0, {"speed_bps": None, "is_paravirtual": True}, (15_600 * M, 30 * G)),
        ("GCP", 0, {"speed_bps": 16 * G, "may_receive_more": True}, (15_600 * M, 30 * G)),
        ("GCP", 1, {"speed_bps": 50 * G, "may_receive_more": True}, (49 * G, 49 * G)),
    ],
    ids=["hv_netvsc", "virtio_net", "gve", "fast gve"],
)
def test_the_manuals_setting_for_a_provider_does_not_cap_ingress_at_the_egress_limit(
    provider, example, nic, totals
):
    page = (ROOT / "docs/tasks/cloud.md").read_text()
    config = yaml.safe_load(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])["config"]
    (entry,) = config["node"]["pools"]
    row = re.search(rf"\| {provider} \|.*", page)[0]
    entry["bandwidth"] = yaml.safe_load(re.findall(r"`(\{.*?)`", row)[example])
    pools = parse_documents([("values.yaml", yaml.safe_dump(config))]).pools
    labels = tuple(entry["nodeSelector"]["matchLabels"].items())
    node = replace(NODE, uplinks=(replace(UPLINK, **nic),), labels=labels)
    result = composed(settings=replace(chart(None), pools=pools), node=node)
    directions = result.desired.directions
    assert (directions.tx.total_bps, directions.rx.total_bps) == totals
    assert directions.tx.levels is not None
    assert result.findings == ()


def test_a_shared_total_is_not_capped_at_a_paravirtual_speed():
    node = replace(VIRTUAL, uplinks=(*VIRTUAL.uplinks, replace(VIRTUAL.uplinks[0], name="up1", index=3)))
    uplinks = composed(settings=chart(25 * G), node=node).desired.uplinks
    assert [uplink.total_bps.tx for uplink in uplinks] == [25 * G, 25 * G]


@pytest.mark.parametrize(
    ("setting", "label", "expected", "is_reported"),
    [
        (None, None, None, False),
        (None, "750", None, True),
        (None, "1000", None, False),
        ("auto", "750", 750 * M, False),
        ("auto", "1000", None, False),
        (None, "12500", None, True),
        ("auto", "12500", None, True),
        ("auto", None, None, True),
        *(("auto", label, None, True) for label in ("", "0", "9", "750M", "²")),
        (100 * M, "750", 100 * M, False),
        (G, None, None, True),
    ],
)
def test_the_label_applies_only_with_auto(setting, label, expected, is_reported):
    result = composed(settings=replace(SETTINGS, baseline=setting), node=replace(NODE, baseline_label=label))
    assert result.baseline_bps == expected
    assert codes(result.findings) == ["baseline-not-used"] * is_reported
    assert result.desired == composed().desired


@pytest.mark.parametrize(("text", "expected"), [("750M", 750 * M), ("Auto", "auto"), ("null", None)])
def test_the_key_takes_a_bandwidth_or_auto(text, expected):
    assert parse_documents([("netqos.yaml", f"node: {{baseline: {text}}}")]).baseline == expected


@pytest.mark.parametrize("text", ["750", "5M", "0", "auto 1G", "50%", "{tx: 1G}"])
def test_other_values_are_rejected(text):
    with pytest.raises(Rejected, match=r"node\.baseline"):
        parse_documents([("netqos.yaml", f"node: {{baseline: {text}}}")])


@pytest.mark.parametrize("prefix", ["karpenter.k8s.aws", "eks.amazonaws.com"])
def test_the_label_is_read_from_the_node(prefix):
    labels = {f"{prefix}/instance-network-bandwidth": "750"}
    assert baseline_label(parse_node({"metadata": {"uid": "n", "labels": labels}})[1].labels) == "750"
