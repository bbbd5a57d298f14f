"""The node and pods files on a real node, as an independent reader sees them."""

from __future__ import annotations

import pytest

from testbed.node.agent import NET
from testbed.node.contention import CLASS
from testbed.node.policies import PROPOSAL, UPSTREAM, M
from testbed.node.real_node import wait_until
from testbed.node.scene import Scene
from tests.node.annotations import EGRESS
from tests.node.filereader import FileReader

pytestmark = pytest.mark.timeout(240)


def test_reader_never_sees_an_invalid_file(scene: Scene) -> None:
    machine = scene.node.machine
    scene.kube.create_slo(PROPOSAL)
    agent = scene.start_agent()
    with FileReader(machine.path(NET), cgroups=machine.cgroup_tree()) as reader:
        wait_until(lambda: reader.node, "the node file exists", 30)
        assert reader.node is not None
        assert reader.node["hw_tx_bps_max"] * 8 == 60 * M
        l0_pod = scene.pods.start("one", annotations={CLASS: "l0", EGRESS: "8M"})
        two = scene.pods.start("two")
        wait_until(lambda: set(reader.pods) == {l0_pod.uid, two.uid}, "both pods are published", 30)
        assert [reader.pods[pod.uid]["priority"] for pod in (l0_pod, two)] == [0, 2]
        assert reader.pods[l0_pod.uid]["pod"] == l0_pod.full_name
        assert reader.pods[l0_pod.uid]["qos-config"]["egress"] == [
            {"matchs": [{"type": "ip"}], "actions": [{"action": "bandwidth_max", "value": M}]}
        ]
        wait_until(lambda: reader.missing_cgroups() == [], "the published cgroups exist", 30)
        for number in range(40):
            scene.kube.annotate_pod("two", {EGRESS: f"{number + 1}M", CLASS: f"l{number % 3}"})
        scene.kube.patch_slo({"networkQOSStrategy": None, **UPSTREAM})
        wait_until(
            lambda: reader.node and reader.node["hw_rx_bps_max"] * 8 == 50 * M,
            "the upstream-format policy is published",
            30,
        )
        scene.kube.annotate_pod("two", {EGRESS: None})
        scene.kube.delete_slo()
        wait_until(lambda: reader.node is None, "the node file is removed", 30)
        scene.pods.delete("one", "two")
        wait_until(lambda: not reader.pods, "the pods file is empty", 30)
    assert reader.problems == []
    assert reader.versions >= 5  # a busy machine coalesces the annotation changes
    assert agent.client.get("/v1/status")["ready"]
