"""Limits that the CNI already enforces are reported and not applied a second time."""

from __future__ import annotations

import json
from typing import Any

import pytest

from netqos.model.levels import Direction
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.traffic import Datagrams, Traffic, arriving
from testbed.apiserver.kube import Kube
from testbed.namespaces.foreign import limit_as_cni
from testbed.rates import about, assert_rates
from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, Node

pytestmark = pytest.mark.kernel("htb", "nft", "tbf", "ifb", "u32")

K8S_EGRESS, K8S_INGRESS = "kubernetes.io/egress-bandwidth", "kubernetes.io/ingress-bandwidth"


def last_choice(node: Node, kube: Kube, direction: str) -> dict[str, Any]:
    answer = node.daemon.client.get(f"/v1/explain?pod={kube.namespace}/web")
    return dict(answer["choices"][direction][-1])


def test_kubernetes_annotation_is_left_to_the_cni_and_koordinators_still_applies(
    node: Node, kube: Kube
) -> None:
    limit_as_cni(node.rig, "web", tx="7mbit", rx="9mbit")
    kube.create_pod(
        "web", ips=[node.rig.pod("web").address], annotations={K8S_EGRESS: "7M", K8S_INGRESS: "9M"}
    )
    node.daemon.start()
    wait_until(lambda: "web" in node.pods())
    assert "limited-by-cni" in node.codes()
    assert node.pods()["web"]["limits"]["egress"]["bps"] is None
    link = node.rig.pod("web").link
    choice = last_choice(node, kube, "egress")
    reason = choice.pop("reason")
    assert choice == {"source": f"annotation {K8S_EGRESS}", "value": "7M", "verdict": "shadowed"}
    assert "tbf 7M on bwp0123456789a" in reason
    assert link in reason
    assert f"tbf 9M on {link}" in last_choice(node, kube, "ingress")["reason"]
    pods_file = node.daemon.paths.net / "pods"
    wait_until(lambda: pods_file.exists() and json.loads(pods_file.read_text()))
    (written,) = json.loads(pods_file.read_text()).values()
    assert "bandwidth_max" not in json.dumps(written)
    kube.annotate_pod("web", {EGRESS: "5M"})
    wait_until(lambda: "ceil 5Mbit" in node.classes())
    assert "tbf 1: root" in node.rig.node.run(["tc", "qdisc", "show", "dev", link]).stdout
    node.daemon.stop()


@pytest.mark.serial
def test_an_annotation_that_is_lowered_below_the_cnis_limiter_is_enforced(node, kube):
    limit_as_cni(node.rig, "web", tx="80mbit")
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={K8S_EGRESS: "80M"})
    node.daemon.start()
    wait_until(lambda: "web" in node.pods() and last_choice(node, kube, "egress")["verdict"] == "shadowed")
    kube.annotate_pod("web", {K8S_EGRESS: "1M"})
    wait_until(lambda: "ceil 1Mbit" in node.classes())
    sources = {"web": arriving(node.rig, "web", Direction.TX, framing=udp_framing(500))}
    with Traffic(node.rig) as traffic, Meter(node.rig.wire, sources) as meter:
        traffic.udp("web", Datagrams(rate_bps=4_000_000, payload=500, segments=1)).start()
        assert_rates(meter, {"web": about(1_000_000)})
    node.daemon.stop()
