"""The totals that come from a Node's annotation and labels, with the real daemon and API server."""

import pytest

from netqos.kube.node_keys import BANDWIDTH_KEY
from testbed.apiserver.kube import NODES
from testbed.waiting import wait_until
from tests.compat.release import LATEST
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


def label(kube, value):
    """The key is the one under which the saved state holds percentages."""
    kube.api.patch(f"{NODES}/{kube.node}", {"metadata": {"labels": {"value": value}}})


def set_pools(node, **totals):
    node.document["node"]["pools"] = [
        {"nodeSelector": {"matchLabels": {"value": value}}, "bandwidth": {"tx": tx}, "baseline": "30M"}
        for value, tx in totals.items()
    ]
    node.daemon.configure(node.document)


def test_a_pool_follows_the_labels_and_the_file_even_after_a_restart_in_an_outage(node, kube):
    set_pools(node, small="70M", large="90M")
    label(kube, "small")
    node.daemon.start()
    wait_for_total(node, 70, "pool")
    assert total(node, "rx") == (150 * M, "file")
    label(kube, "large")
    wait_for_total(node, 90, "pool")
    wait_until(lambda: fresh(node))

    node.daemon.stop()
    node.proxy.refuse()
    node.daemon.start()
    wait_until(lambda: "source-away" in node.codes())
    wait_for_total(node, 90, "pool")
    assert node.status()["directions"]["tx"]["baseline_bps"] == 30 * M
    set_pools(node, large="80M")
    wait_for_total(node, 80, "pool")

    label(kube, None)
    node.proxy.restore()
    wait_for_total(node, 200, "file")


def test_the_last_release_reads_the_state_after_the_manuals_way_back(node, kube, tmp_path):
    set_pools(node, small="70M")
    label(kube, "small")
    kube.annotate_node({BANDWIDTH_KEY: "70M"})
    node.daemon.start()
    wait_until(lambda: fresh(node))
    node.daemon.stop()
    del node.document["node"]["pools"]
    node.daemon.configure(node.document)
    node.proxy.refuse()
    node.daemon.start(env=LATEST.unpack(tmp_path))
    wait_for_total(node, 70, "annotation")
