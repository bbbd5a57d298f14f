"""Rules from a pod's annotation, with a real API server and real traffic. Network QoS is off and no pod has a limit."""

from __future__ import annotations

import json
from typing import Any

import pytest

from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.node import Rig
from testbed.apiserver.kube import Kube
from testbed.rates import about, assert_rates
from testbed.waiting import wait_until
from tests.kernel.streams import Stream
from tests.kube.kubenode import Node
from tests.system.rule_traffic import counted, send

pytestmark = [pytest.mark.kernel("htb", "nft", "ifb", "u32", "clsact"), pytest.mark.serial]

QOS_CONFIG = "koordinator.sh/qos-config"


@pytest.fixture
def node(node: Node) -> Node:
    node.daemon.configure({**node.document, "policy": {"enable": False}})
    return node


def port(number: int) -> list[dict[str, str]]:
    return [{"type": "port", "expr": f"={number}", "proto": "udp"}]


def most(value: str) -> list[dict[str, str]]:
    return [{"action": "bandwidth_max", "value": value}]


def assert_limited(rig: Rig, limit_bps: int) -> None:
    """Send three times the limit to the rule's port, and assert the rate at which it reaches the wire."""
    pod, wire = rig.pod("web"), rig.wire
    running = pod.fork(
        Stream(address=wire.address, port=5001, own_port=4711, rate_bps=3 * limit_bps, seconds=30).run
    )
    with Meter(wire, {"web": Source(address=pod.address, framing=udp_framing(1200))}) as meter:
        assert_rates(meter, {"web": about(limit_bps)}, windows=2)
    running.kill()


def test_rules_are_enforced_updated_and_removed_with_their_annotation(node: Node, kube: Kube) -> None:
    rig, uplink = node.rig, node.rig.uplink
    rules = {"egress": [{"matchs": port(5001), "actions": most("4M")}]}
    kube.create_pod("web", ips=[rig.pod("web").address], annotations={QOS_CONFIG: json.dumps(rules)})
    node.daemon.start()

    def shapes() -> bool:
        return "htb 4e51:" in rig.node.run(["tc", "qdisc", "show", "dev", uplink, "root"]).stdout

    def has(value: str) -> bool:
        return f"ceil {value}" in node.classes()

    def explained() -> dict[str, Any]:
        return dict(node.daemon.client.get(f"/v1/explain?pod={kube.namespace}/web"))

    wait_until(shapes)
    wait_until(lambda: has("4Mbit"))
    assert_limited(rig, 4_000_000)
    rig.pod("web").call(send, rig.wire.address, 5003, 0, 20)
    packets = counted(explained())
    assert packets["tx", 0] > 100
    assert packets["tx", None] >= 20
    assert {entry["what"]: entry["enforced"] for entry in explained()["enforcement"]}["rules"] is True
    both = {**rules, "egress": [{"matchs": port(5001), "actions": most("8M")}], "ingress": rules["egress"]}
    kube.annotate_pod("web", {QOS_CONFIG: json.dumps(both)})
    wait_until(lambda: has("8Mbit"))
    assert_limited(rig, 8_000_000)
    rig.wire.call(send, rig.pod("web").address, 9, 5001, 30)
    assert counted(explained())["rx", 0] == 30
    kube.annotate_pod("web", {QOS_CONFIG: None})
    wait_until(lambda: not shapes())
    wait_until(lambda: "netqos" not in rig.node.run(["nft", "list", "tables"]).stdout)
    node.daemon.stop()
