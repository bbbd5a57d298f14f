"""A pod with a near miss of a netqos key gets a finding and exactly one Event."""

import pytest

from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, EVENTS, fresh

pytestmark = [pytest.mark.kernel("htb", "nft")]

LEVEL, CLASS = "koordinator.sh/net-qos-class", "koordinator.sh/qosClass"
PODS = {
    "typo": ({"annotations": {"koordinator.sh/egress-bandwith": "10M"}}, f"annotation {EGRESS}"),
    "case": ({"annotations": {"koordinator.sh/networkQoS": "{}"}}, "annotation koordinator.sh/networkQOS"),
    "limit-as-label": ({"labels": {EGRESS: "10M"}}, f"annotation {EGRESS}"),
    "level-as-label": ({"labels": {LEVEL: "L0"}}, f"annotation {LEVEL}"),
    "class-as-annotation": ({"annotations": {CLASS: "LS"}}, f"label {CLASS}"),
}


def test_each_misspelt_key_gets_one_event_and_unrelated_keys_none(node, kube):
    def events():
        items = kube.api.get(f"{EVENTS}/{kube.namespace}/events")["items"]
        return sorted((event["regarding"]["name"], event["reason"], event["note"]) for event in items)

    def messages(name):
        return [
            finding["message"]
            for finding in node.pods()[name]["findings"]
            if finding["code"] == "unknown-key"
        ]

    unrelated = {"koordinator.sh/memoryQOS": "{}", "example.com/egress-bandwidth": "10M"}
    kube.create_pod("unrelated", ips=["10.88.0.20"], annotations=unrelated, labels={CLASS: "LS"})
    for number, (name, (metadata, _)) in enumerate(PODS.items(), start=21):
        kube.create_pod(name, ips=[f"10.88.0.{number}"], **metadata)
    node.daemon.start()
    wait_until(lambda: len(events()) >= len(PODS))
    first = events()
    assert [(name, reason) for name, reason, _ in first] == [(name, "UnknownKey") for name in sorted(PODS)]
    for name, _, note in first:
        (message,) = messages(name)
        assert PODS[name][1] in message
        assert message in note
    assert messages("unrelated") == []

    # Neither an update of the pod nor a restart repeats an Event; a corrected key ends the finding.
    kube.annotate_pod("case", {"example.com/touched": "yes"})
    node.daemon.stop()
    posts = sum(request.method == "POST" for request in node.proxy.requests)
    node.daemon.start()
    wait_until(lambda: fresh(node))
    wait_until(lambda: sum(request.method == "POST" for request in node.proxy.requests) >= posts + len(PODS))
    kube.annotate_pod("typo", {"koordinator.sh/egress-bandwith": None, EGRESS: "10M"})
    wait_until(lambda: messages("typo") == [] and "ceil 10Mbit" in node.classes())
    assert events() == first
