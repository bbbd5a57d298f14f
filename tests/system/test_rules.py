"""Workload rules under the running daemon, from the configuration to the counters in `explain`."""

from __future__ import annotations

from typing import Any

import pytest

from netqos.rig.daemon import Daemon, running
from netqos.rig.node import Rig
from tests.system.rule_traffic import counted, send

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "clsact")

EGRESS = [
    {
        "matchs": [{"type": "port", "expr": "=5001", "proto": "udp"}],
        "actions": [{"action": "bandwidth_max", "value": "5M"}, {"action": "qos-class", "value": "l0"}],
    },
    {"matchs": [{"type": "ip"}], "actions": [{"action": "dscp", "value": "af11"}]},
]
INGRESS = [
    {
        "matchs": [{"type": "port", "expr": "=5002"}],
        "actions": [{"action": "qos-class", "value": "l2"}],
    }
]


def configuration(rig: Rig, rules: dict[str, Any]) -> dict[str, Any]:
    """Configure one workload. It has an egress limit, so its first rule cannot change the level."""
    web = {
        "name": "web",
        "match": {"addresses": [rig.pod("web").address]},
        "level": "l1",
        "limits": {"egress": "20M"},
        "rules": rules,
    }
    return {
        "node": {"bandwidth": {"tx": "200M", "rx": "150M"}},
        "policy": {"enable": True},
        "workloads": [web],
    }


def explained(daemon: Daemon) -> dict[str, Any]:
    answer: dict[str, Any] = daemon.client.get("/v1/explain/workload:web")
    return answer


def test_rules_are_enforced_counted_and_explained() -> None:
    with Rig(pods=("web",)) as rig:
        daemon = Daemon(rig, configuration(rig, {"egress": EGRESS, "ingress": INGRESS}))
        daemon.start()
        try:
            pod, wire = rig.pod("web"), rig.wire
            pod.call(send, wire.address, 5001, 0, 10)
            pod.call(send, wire.address, 5003, 0, 20)
            wire.call(send, pod.address, 9, 5002, 30)
            wire.call(send, pod.address, 9, 5003, 40)
            answer = explained(daemon)
            packets = counted(answer)
            assert (packets.pop(("tx", 0)), packets.pop(("rx", 0))) == (10, 30)
            assert packets.keys() == {("tx", None), ("rx", None)}
            assert packets["tx", None] >= 20  # plus ICMP port-unreachable replies
            assert packets["rx", None] >= 40
            reasons = {
                (listed_rule["direction"], listed_rule["number"]): listed_rule["not_enforced"]
                for listed_rule in answer["rules"]
            }
            assert "limit" in reasons.pop(("egress", 0))
            assert reasons == {("egress", 1): "", ("ingress", 0): ""}
            assert {entry["what"]: entry["enforced"] for entry in answer["enforcement"]} == {
                "level": True,
                "limit": True,
                "rules": True,
            }
            assert [finding["code"] for finding in answer["findings"]] == ["not-enforced"]
            assert answer["findings"][0] in daemon.client.get("/v1/status")["findings"]
        finally:
            daemon.stop()


def test_rule_level_is_reported_as_not_enforced_when_qos_is_off() -> None:
    with Rig(pods=("web",)) as rig:
        off = {**configuration(rig, {"egress": EGRESS}), "policy": {"enable": False}}
        with running(rig, off) as daemon:
            with_level, without_level = [
                listed_rule["not_enforced"] for listed_rule in explained(daemon)["rules"]
            ]
    assert "QoS is off" in with_level
    assert without_level == ""
