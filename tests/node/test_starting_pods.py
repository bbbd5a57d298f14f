"""Pods that start on a real node: containerd's CNI results, and the bandwidth plugin."""

import pytest

from testbed.apiserver.kube import pods_path
from testbed.node.load import TX, Load
from testbed.node.pod_image import NAME
from testbed.node.pods import SENDING
from testbed.node.policies import PROPOSAL, M
from testbed.node.real_node import wait_until

pytestmark = pytest.mark.timeout(300)


def test_a_pod_is_limited_during_its_post_start_hook(deployed, pair):
    """netqos runs from its manifests, and the hook returns only after the measurement."""
    path = pods_path(pair["quiet"].namespace, "job")
    with Load(pair) as load:
        container = {
            "name": "main",
            "image": NAME,
            "imagePullPolicy": "Never",
            "command": load.receive_command("job", 5301),
            "resources": SENDING,
            "lifecycle": {"postStart": {"exec": {"command": ["sleep", "25"]}}},
        }
        pair.create("job", annotations={"koordinator.sh/egress-bandwidth": "5M"}, containers=[container])
        try:
            load.expect({("job", TX): 5 * M})
            assert "podIP" not in deployed.node.api.get(path)["status"]
        finally:
            pair.delete("job")


def test_fifteen_pods_start_at_once_beside_the_bandwidth_plugin(scene):
    scene.connect_by("bridge-bandwidth")
    scene.kube.create_slo(PROPOSAL)
    agent = scene.start_agent()
    scene.pods.start("first")
    names = [f"pod-{number}" for number in range(15)]
    for name in names:
        scene.pods.create(name)
    for name in names:
        scene.pods.wait_running(name)
    events = scene.kube.api.get(f"/api/v1/namespaces/{scene.kube.namespace}/events")["items"]
    assert "Started" in {event["reason"] for event in events}
    assert [event["message"] for event in events if event["reason"] == "FailedCreatePodSandBox"] == []

    def are_enforced():
        return all(entry["enforced"] for name in names for entry in explain(name)["enforcement"])

    def explain(name):
        return agent.client.get(f"/v1/explain/{scene.pods[name].uid}")

    wait_until(are_enforced, "every pod is shaped", 60)
