"""The totals that come from a Node's annotation and labels, with the real daemon and API server."""

import pytest

from netqos.kube.node_keys import BANDWIDTH_KEY
from testbed.waiting import wait_until
from tests.kube.kubenode import EVENTS, fresh

M = 1_000_000

pytestmark = pytest.mark.kernel("htb", "nft")


def total(node, direction="tx"):
    status = node.status()["directions"][direction]
    return status["total_bps"], status["total_source"]


def wait_for_total(node, mbps, source):
    wait_until(
        lambda: total(node) == (mbps * M, source) and f"rate {mbps}Mbit ceil {mbps}Mbit" in node.classes()
    )


def test_a_rejected_annotation_keeps_its_total_across_a_restart_and_gives_one_event(node, kube):
    def events():
        listed = kube.api.get(f"{EVENTS}/default/events")["items"]
        return [event for event in listed if event["regarding"]["name"] == kube.node]

    uid = kube.annotate_node({BANDWIDTH_KEY: "58M"})["metadata"]["uid"]
    node.daemon.start()
    wait_for_total(node, 58, "annotation")
    kube.annotate_node({BANDWIDTH_KEY: "50Mbit"})
    wait_until(lambda: "invalid-total" in node.codes())
    assert total(node) == total(node, "rx") == (58 * M, "annotation")
    wait_until(events)
    (event,) = events()
    assert (event["type"], event["regarding"]["kind"], event["regarding"]["uid"]) == ("Warning", "Node", uid)
    assert all(text in event["note"] for text in (BANDWIDTH_KEY, "50Mbit", "58M"))

    node.daemon.stop()
    node.daemon.start()
    wait_until(lambda: fresh(node) and "invalid-total" in node.codes())
    wait_for_total(node, 58, "annotation")
    kube.annotate_node({BANDWIDTH_KEY: "5000"})
    wait_until(lambda: len(events()) > 1)
    kube.annotate_node({BANDWIDTH_KEY: None})
    wait_for_total(node, 200, "file")
    assert sorted(event["reason"] for event in events()) == ["InvalidTotal", "TotalTooSmall"]
