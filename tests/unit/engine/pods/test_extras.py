"""Packet rates and bursts, from annotations and the configuration file to the desired state."""

from __future__ import annotations

import pytest

from netqos.cluster.admission.pods import Scope, judge_pod
from netqos.cluster.model.claims import claim_of
from netqos.errors import Rejected
from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.state import StateFolder
from netqos.koordinator.annotations import BURSTS, EXTRA_ANNOTATIONS, PACKET_RATES
from netqos.koordinator.pod_keys import near_misses
from netqos.model.inputs import NO_LIMITS, KubernetesQos, Percent
from netqos.model.levels import Level, PerDirection
from netqos.runtime.startup.validation import parse_and_validate
from tests.unit.engine.given import (
    FILE_OFF,
    SETTINGS,
    M,
    Settings,
    codes,
    composed,
    level,
    only,
    override,
    pod,
    slo,
)

LIMIT = {"koordinator.sh/egress-bandwidth": "10M"}
LEVEL_RATE = "levels: {l2: {txPodPacketRate: 3k}}"
SCOPE = Scope(namespace="prod", settings=SETTINGS, project=None, taints_of=lambda _: ())


def with_policy(policy):
    return parse_and_validate(
        [("netqos.yaml", f"node: {{bandwidth: {{tx: 1G, rx: 1G}}}}\npolicy: {{{policy}}}")]
    )


def batch(annotations=None):
    return pod("jobs/batch", annotations, qos=KubernetesQos.BEST_EFFORT)


def document(annotations):
    return {"metadata": {"name": "web", "annotations": annotations}, "spec": {}}


def test_own_packet_rate_applies_with_network_qos_off():
    result = composed([batch({PACKET_RATES.rx: "1.5k"})], settings=Settings(policy=FILE_OFF))
    assert only(result)[0].packet_rates == PerDirection(tx=None, rx=1500)
    assert not result.desired.is_idle


@pytest.mark.parametrize(("text", "rate"), [("", 3000), ("500", 500), ("9k", 3000), ("0", 3000), ("x", 3000)])
def test_annotation_can_only_lower_the_rate_of_its_level(text, rate):
    settings = with_policy(f"enable: true, {LEVEL_RATE}")
    desired, _ = only(composed([batch({PACKET_RATES.tx: text})], settings=settings))
    assert desired.packet_rates == PerDirection(tx=rate, rx=None)


def test_level_rate_applies_once_a_nodeslo_turns_the_levels_on():
    settings = with_policy(LEVEL_RATE)
    off = composed([batch()], settings=settings)
    assert only(off)[0].packet_rates == NO_LIMITS
    assert "levels-not-active" in codes(off.findings)
    on = composed([batch(), pod()], settings=settings, slo=slo(l1=level(guarantee=Percent(50))))
    assert {item.level: item.packet_rates.tx for item in on.desired.pods} == {Level.L1: None, Level.L2: 3000}
    assert "levels-not-active" not in codes(on.findings)


@pytest.mark.parametrize(
    "levels", ["l0: {txPodPacketRate: 3k}", "l2: {txPodPacketRate: 3Mbit}", "l1: {txPodPacketRate: 30%}"]
)
def test_invalid_level_rate_rejects_the_file(levels):
    with pytest.raises(Rejected) as raised:
        with_policy(f"levels: {{{levels}}}")
    assert "txPodPacketRate" in str(raised.value.problems)


@pytest.mark.parametrize("text", ["2MB", "-5k", "5", "10m", "2P", "10%", " 3k"])
def test_invalid_values_keep_the_last_good_ones_across_a_restart(text, tmp_path):
    good = composed([batch(LIMIT | {PACKET_RATES.tx: "3k", BURSTS.tx: "2Mi"})])
    AgentCheckpoints(StateFolder(tmp_path)).last_good.save(good.last_good)
    saved = AgentCheckpoints(StateFolder(tmp_path)).last_good.load()
    waiting = composed(last_good=saved, complete=False)
    bad = composed([batch(LIMIT | {PACKET_RATES.tx: text, BURSTS.tx: text})], last_good=waiting.last_good)
    desired, view = only(bad)
    assert (desired.packet_rates.tx, desired.burst_bytes.tx) == (3000, 2 << 20)
    assert codes(view.findings) == ["invalid-limit"] * 2
    assert bad.last_good == good.last_good
    assert composed([batch(LIMIT)], last_good=bad.last_good).last_good.extras == {}


@pytest.mark.parametrize(
    ("annotations", "policy", "size", "findings"),
    [
        (LIMIT | {BURSTS.tx: "6250k"}, "namespaces: [{match: [jobs]}]", 6_250_000, []),
        (LIMIT | {BURSTS.tx: "1G"}, "", 6_250_000, ["burst-adjusted"]),
        ({BURSTS.tx: "2M"}, "", None, ["burst-adjusted"]),
        (LIMIT | {BURSTS.tx: "0"}, "", None, []),
        (LIMIT | {BURSTS.tx: "2M"}, "namespaces: [{match: [jobs], burst: false}]", None, ["not-allowed"]),
    ],
)
def test_burst_is_bounded_by_limit_and_namespace(annotations, policy, size, findings):
    desired, view = only(composed([batch(annotations)], settings=with_policy(policy)))
    assert (desired.burst_bytes.tx, codes(view.findings)) == (size, findings)


def test_override_suspends_only_the_burst_of_its_direction():
    facts = batch(LIMIT | {BURSTS.tx: "2M"})
    assert only(composed([facts], overrides=[override(facts, tx=20 * M)]))[0].burst_bytes.tx is None
    assert only(composed([facts], overrides=[override(facts, rx=20 * M)]))[0].burst_bytes.tx == 2 * M


@pytest.mark.parametrize(
    ("key", "intended"),
    [
        ("koordinator.sh/egress-burst", [BURSTS.tx]),
        ("netqos.koordinator.sh/ingressPacketRate", [PACKET_RATES.rx]),
        ("netqos.koordinator.sh/egress-paket-rate", [PACKET_RATES.tx]),
        ("qos.projectcalico.org/egressPacketRate", []),
        ("qos.projectcalico.org/ingressBurst", []),
        ("netqos.koordinator.sh/expires", []),
    ],
)
def test_misspelt_keys_get_a_hint(key, intended):
    assert [miss.intended for miss in near_misses([], [key])] == intended


@pytest.mark.parametrize("key", EXTRA_ANNOTATIONS)
def test_webhook_refuses_bad_syntax_and_quotas_count_nothing(key):
    (refusal,) = judge_pod(document({key: "fast"}), None, SCOPE).refusals
    assert key in refusal
    assert claim_of(document(LIMIT | {key: "5k"}), "prod", SETTINGS) == claim_of(
        document(LIMIT), "prod", SETTINGS
    )


def test_webhook_accepts_a_burst_on_a_percentage():
    annotations = {"koordinator.sh/networkQOS": '{"egressLimit": 10}', BURSTS.tx: "2M"}
    verdict = judge_pod(document(annotations), None, SCOPE)
    assert not [*verdict.refusals, *verdict.warnings]
