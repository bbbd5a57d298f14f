"""Run the daemon in a namespace node whose pods are Pod objects on a real API server."""

from __future__ import annotations

import json
import time

import pytest

from testbed.apiserver.kube import Kube
from testbed.faults.replies import status
from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, EVENTS, Node, fresh

pytestmark = pytest.mark.kernel("htb", "nft")

M = 1_000_000


def test_pods_nodeslo_and_node_of_the_api_server_are_enforced(node: Node, kube: Kube) -> None:
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={EGRESS: "10M"})
    kube.create_namespace(f"{kube.namespace}-system")
    kube.create_pod(
        "dns",
        namespace=f"{kube.namespace}-system",
        ips=["10.88.0.99"],
        spec={"priorityClassName": "system-node-critical"},
    )
    node.daemon.start()
    wait_until(lambda: fresh(node))
    assert set(node.sources()) == {"file", "pods", "nodeslo", "node"}
    wait_until(lambda: "ceil 10Mbit" in node.classes())
    assert {name: pod["level"] for name, pod in node.pods().items()} == {"web": "L2", "dns": "L0"}
    kube.annotate_pod("web", {EGRESS: "20M"})
    wait_until(lambda: "ceil 20Mbit" in node.classes())
    kube.label_pod("web", {"koordinator.sh/qosClass": "LS"})
    wait_until(lambda: node.pods()["web"]["level"] == "L1")
    kube.create_slo({"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": 40}}}})
    wait_until(lambda: node.status()["directions"]["tx"]["levels"]["L2"]["ceiling_bps"] == 80 * M)
    kube.annotate_node({"node.koordinator.sh/network-bandwidth": "100M"})
    wait_until(lambda: node.status()["directions"]["tx"]["total_source"] == "annotation")
    assert node.status()["directions"]["tx"]["total_bps"] == 100 * M
    written = json.loads((node.daemon.paths.net / "pods").read_text())
    assert {entry["pod"] for entry in written.values()} == {
        f"{kube.namespace}/web",
        f"{kube.namespace}-system/dns",
    }
    kube.remove_pod("web")
    wait_until(lambda: "ceil 20Mbit" not in node.classes())
    assert node.codes() == set()


def test_outage_preserves_shaping_across_a_restart(node: Node, kube: Kube) -> None:
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={EGRESS: "10M"})
    kube.create_slo(
        {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": "60M"}}}}
    )
    kube.annotate_node({"node.koordinator.sh/network-bandwidth": "160M"})
    node.daemon.start()
    wait_until(lambda: fresh(node) and "ceil 10Mbit" in node.classes())
    last_good = node.daemon.paths.state / "last-good.json"
    wait_until(lambda: last_good.exists() and "160000000" in last_good.read_text())
    before = node.classes()
    node.proxy.refuse()
    node.proxy.reset()
    wait_until(
        lambda: (
            {"pods", "nodeslo", "node"}
            <= {name for name, state in node.sources().items() if state == "stale"}
        )
    )
    assert node.classes() == before
    node.daemon.stop()
    node.daemon.start()
    wait_until(lambda: "source-away" in node.codes())
    assert {node.sources()[name] for name in ("pods", "nodeslo", "node")} == {"stale"}
    time.sleep(1)
    assert node.classes() == before
    assert node.status()["directions"]["tx"]["total_bps"] == 160 * M
    kube.annotate_pod("web", {EGRESS: "20M"})
    node.proxy.restore()
    wait_until(lambda: "ceil 20Mbit" in node.classes())
    wait_until(lambda: fresh(node))


def test_rejected_annotation_is_reported_once_and_affects_no_other_pod(node: Node, kube: Kube) -> None:
    kube.create_pod("good", ips=["10.88.0.11"], annotations={EGRESS: "11M"})
    kube.create_pod(
        "bad", ips=["10.88.0.12"], annotations={EGRESS: "12Mbps", "koordinator.sh/net-qos-class": "l7"}
    )
    node.daemon.start()
    wait_until(lambda: "ceil 11Mbit" in node.classes())
    path = f"{EVENTS}/{kube.namespace}/events"
    wait_until(lambda: len(kube.api.get(path)["items"]) == 2)
    events = kube.api.get(path)["items"]
    assert {event["regarding"]["name"] for event in events} == {"bad"}
    assert any("12Mbps" in event["note"] for event in events)
    node.daemon.stop()
    node.daemon.start()
    kube.annotate_pod("good", {EGRESS: "13M"})
    wait_until(lambda: "ceil 13Mbit" in node.classes())
    time.sleep(1)
    assert len(kube.api.get(path)["items"]) == 2


def test_failed_event_is_retried(node: Node, kube: Kube) -> None:
    node.proxy.answer(status(503), method="POST", times=2)
    kube.create_pod("bad", ips=["10.88.0.12"], annotations={EGRESS: "12Mbps"})
    node.daemon.start()
    path = f"{EVENTS}/{kube.namespace}/events"
    # The proxy records a request only after the server has stored the Event.
    wait_until(lambda: sum(request.method == "POST" for request in node.proxy.requests) >= 3)
    assert len(kube.api.get(path)["items"]) == 1
    assert [request.status for request in node.proxy.requests if request.method == "POST"] == [503, 503, 201]
