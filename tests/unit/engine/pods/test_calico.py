"""How Calico's bandwidth annotations rank among a pod's other limits."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.model.inputs import CniLimiters
from netqos.model.levels import PerDirection
from netqos.settings.values import KubernetesSettings
from tests.unit.engine.given import NODE, SETTINGS, M, codes, composed, only, override, pod

CALICO = "qos.projectcalico.org/egressBandwidth"
KOORDINATOR, KUBERNETES = "koordinator.sh/egress-bandwidth", "kubernetes.io/egress-bandwidth"


@pytest.mark.parametrize(
    ("annotations", "bps", "key"),
    [
        ({CALICO: "10M"}, 10 * M, CALICO),
        ({CALICO: "10M", KUBERNETES: "5M"}, 10 * M, CALICO),
        ({CALICO: "10M", KOORDINATOR: "50M"}, 10 * M, CALICO),
        ({CALICO: "10M", KOORDINATOR: "0"}, 10 * M, CALICO),
        ({CALICO: "10M", KOORDINATOR: "5M"}, 5 * M, KOORDINATOR),
        ({CALICO: "0", KOORDINATOR: "5M"}, 5 * M, KOORDINATOR),
        ({CALICO: "fast", KUBERNETES: "5M"}, 5 * M, KUBERNETES),
    ],
)
def test_calico_replaces_the_kubernetes_limit_and_caps_the_others(annotations, bps, key) -> None:
    composition = composed([pod("prod/web", annotations)])
    desired, view = only(composition)
    assert (desired.limits_bps, view.limits.tx.source) == (PerDirection(tx=bps, rx=None), f"annotation {key}")
    assert ("calico-limit-adopted" in codes(view.findings)) is (key == CALICO)


def test_an_override_comes_first() -> None:
    facts = pod("prod/web", {CALICO: "10M"})
    desired, _view = only(composed([facts], overrides=[override(facts, tx=20 * M)]))
    assert desired.limits_bps.tx == 20 * M


def test_an_invalid_edit_keeps_the_last_good_value() -> None:
    before = composed([pod("prod/web", {CALICO: "10M"})])
    desired, _view = only(composed([pod("prod/web", {CALICO: "1O M"})], last_good=before.last_good))
    assert desired.limits_bps.tx == 10 * M


def test_switching_off_the_kubernetes_annotations_does_not_lift_calicos_limit() -> None:
    settings = replace(SETTINGS, kubernetes=KubernetesSettings(annotations=False))
    desired, _view = only(composed([pod("prod/web", {CALICO: "10M", KUBERNETES: "5M"})], settings=settings))
    assert desired.limits_bps.tx == 10 * M


def test_only_the_direction_that_calico_limits_is_left_to_it() -> None:
    annotations = {CALICO: "10M", "qos.projectcalico.org/ingressBandwidth": "20M"}
    held = CniLimiters(by_address={"10.88.0.10": PerDirection(tx="", rx="tbf 20M on cali0")})
    facts = pod("prod/web", annotations, addresses=("10.88.0.10",))
    desired, view = only(composed([facts], node=replace(NODE, held=held)))
    assert desired.limits_bps == PerDirection(tx=10 * M, rx=None)
    assert sorted(codes(view.findings)) == ["calico-limit-adopted", "limited-by-cni"]


@pytest.mark.parametrize(
    ("key", "asks"),
    [
        ("qos.projectcalico.org/ingressBandwidth", True),
        ("kubernetes.io/ingress-bandwidth", True),
        ("koordinator.sh/ingress-bandwidth", False),
        (CALICO, False),
    ],
)
def test_backends_learn_of_the_annotations_for_which_calico_adds_a_root_qdisc(key, asks) -> None:
    desired, _view = only(composed([pod("prod/web", {key: "10M"})]))
    assert desired.asks_cni_for_ingress_limit is asks
