"""Status, Events and log lines are delivered despite API server faults."""

from __future__ import annotations

import json

import pytest

from netqos.kube.node_keys import STATUS_KEY
from testbed.apiserver.kube import NODES, RBAC, Kube
from testbed.faults.replies import Body, status
from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, EVENTS, Node, fresh

pytestmark = pytest.mark.kernel("htb", "nft")

PATCH = {"apiGroups": [""], "resources": ["nodes"], "verbs": ["patch"]}


def test_status_is_published_and_a_missing_permission_is_reported_until_granted(
    node: Node, kube: Kube
) -> None:
    kube.create_pod("bad", ips=["10.88.0.12"], annotations={EGRESS: "12Mbps"})
    node.document["kubernetes"]["publishStatus"] = True
    node.daemon.configure(node.document)
    node.daemon.start()
    wait_until(lambda: "status-not-published" in node.codes())
    kube.api.create(f"{RBAC}/clusterroles", {"metadata": {"name": kube.namespace}, "rules": [PATCH]})
    kube.bind_role(kube.namespace, "netqos")

    def annotations() -> dict[str, str]:
        return dict(kube.api.get(f"{NODES}/{kube.node}")["metadata"].get("annotations") or {})

    wait_until(lambda: STATUS_KEY in annotations())
    published = json.loads(annotations()[STATUS_KEY])
    assert (published["pods"], published["rejected"]) == (1, 1)
    wait_until(lambda: "status-not-published" not in node.codes())
    kube.api.delete(f"{RBAC}/clusterroles/{kube.namespace}")


def test_rejected_events_raise_a_finding_and_are_retried(node: Node, kube: Kube) -> None:
    for number in range(3):
        kube.create_pod(f"bad-{number}", ips=[f"10.88.0.{number + 1}"], annotations={EGRESS: "12Mbps"})
    node.proxy.answer(status(403), method="POST")
    node.daemon.start()
    wait_until(lambda: "events-not-sent" in node.codes())
    node.proxy.clear()
    wait_until(lambda: len(kube.api.get(f"{EVENTS}/{kube.namespace}/events")["items"]) == 3)
    wait_until(lambda: "events-not-sent" not in node.codes())


def test_event_counts_as_sent_only_if_the_response_is_that_event(node: Node, kube: Kube) -> None:
    """A proxy may respond with 200 although nothing was stored."""
    kube.create_pod("bad", ips=["10.88.0.1"], annotations={EGRESS: "12Mbps"})
    node.proxy.answer(Body(content=b'{"kind": "Status", "status": "Success"}'), method="POST")
    node.daemon.start()
    wait_until(lambda: any(request.method == "POST" for request in node.proxy.requests))
    node.proxy.clear()
    wait_until(lambda: len(kube.api.get(f"{EVENTS}/{kube.namespace}/events")["items"]) == 1)


def events(node: Node) -> list[dict[str, object]]:
    """Return the log lines about inputs."""
    lines = [json.loads(line) for line in node.daemon.log_end(1000).splitlines()]
    return [line for line in lines if line["logger"] == "netqos.inputs"]


def test_outage_and_rejection_are_each_logged_once(node: Node, kube: Kube) -> None:
    kube.create_pod("bad", ips=["10.88.0.12"], annotations={EGRESS: "12Mbps"})
    kube.create_pod("twin", ips=["10.88.0.12"])
    node.daemon.start()
    wait_until(lambda: node.status()["rejected"]["inputs"] == 2)
    kube.annotate_pod("bad", {EGRESS: "13Mbps"})
    kube.create_slo(
        {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": "x"}}}}
    )
    wait_until(lambda: f"nodeslo {kube.node}" in {line.get("subject") for line in events(node)})
    node.proxy.answer(status(401))
    node.proxy.reset()
    wait_until(lambda: sum("401" in str(line.get("detail")) for line in events(node)) == 3)
    node.proxy.clear()
    wait_until(lambda: fresh(node))
    wait_until(lambda: [line["event"] for line in events(node)][-3:] == ["source-fresh"] * 3)
    assert sum("12Mbps" in str(line) for line in events(node)) == 1
    assert sum("13Mbps" in str(line) for line in events(node)) == 1
    assert sum(line["event"] == "address-conflict" for line in events(node)) == 1
