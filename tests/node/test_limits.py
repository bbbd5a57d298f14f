"""Limits on a real pod under traffic: annotations, invalid values and operator overrides."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from netqos.model.levels import Direction
from testbed.node.agent import Agent
from testbed.node.load import RX, TX, Load
from testbed.node.pods import Pod
from testbed.node.policies import PROPOSAL, M
from testbed.node.real_node import RealNode, wait_until
from testbed.node.scene import Scene
from tests.node.annotations import EGRESS, INGRESS

BOTH = "koordinator.sh/networkQOS"

pytestmark = pytest.mark.timeout(240)


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """One pod on a node with 60 Mbit/s egress and 45 Mbit/s ingress."""

    scene: Scene
    agent: Agent
    pod: Pod
    load: Load

    def annotate(self, **annotations: str | None) -> None:
        keys = {"egress": EGRESS, "ingress": INGRESS, "both": BOTH}
        self.scene.kube.annotate_pod("web", {keys[name]: value for name, value in annotations.items()})

    @contextmanager
    def greedy(self, direction: Direction) -> Iterator[Callable[[float], None]]:
        """Saturate one direction, and yield a function that asserts the rate in Mbit/s."""
        self.load.start(["web"], [direction])
        yield lambda rate: self.load.expect({("web", direction): rate * M}, window_s=0.5)
        self.load.stop("web")

    def limit(self, direction: Direction) -> tuple[int | None, str | None]:
        """Return the limit and its source as the daemon reports them."""
        (pod,) = self.agent.client.get("/v1/pods")["pods"]
        limit = pod["limits"][direction.pod_word]
        return limit["bps"], limit["source"]


@pytest.fixture(scope="module")
def shared(realnode: RealNode) -> Iterator[Stage]:
    with Scene(realnode, "limits") as scene:
        scene.kube.create_slo(PROPOSAL)
        scene.limit_line(50 * M)
        agent = scene.start_agent()
        pod = scene.pods.start("web")
        with Load(scene.pods) as load:
            yield Stage(scene=scene, agent=agent, pod=pod, load=load)


@pytest.fixture
def stage(shared: Stage) -> Iterator[Stage]:
    """Provide the module's shared setup; stop the pod's traffic and remove its limits after each test."""
    yield shared
    shared.load.stop("web")
    shared.annotate(egress=None, ingress=None, both=None)


def test_annotation_limit_is_set_changed_rejected_and_removed(stage: Stage) -> None:
    with stage.greedy(TX) as expect:
        expect(60)
        stage.annotate(egress="10M")
        expect(10)
        stage.annotate(egress="5M", ingress="8M")
        expect(5)
        stage.annotate(egress="12Mbps", ingress="9M")
        wait_until(
            lambda: stage.limit(RX) == (9 * M, f"annotation {INGRESS}"), "the valid value is applied", 30
        )
        expect(5)
        choices = stage.agent.ask("explain", stage.pod.full_name)["choices"]["egress"]
        assert [choice["value"] for choice in choices if choice["verdict"] == "rejected"] == ["12Mbps"]
        stage.annotate(egress=None)
        expect(60)
    wait_until(lambda: "12Mbps" in str(events(stage)), "an Event reports the invalid value", 30)
    with stage.greedy(RX) as expect:
        expect(9)
        stage.annotate(ingress=None)
        expect(45)
        stage.annotate(both='{"IngressLimit": "20M", "egressLimit": 25}')
        expect(20)
    assert stage.limit(TX) == (15 * M, f"annotation {BOTH} egressLimit")


def events(stage: Stage) -> list[str]:
    path = f"/apis/events.k8s.io/v1/namespaces/{stage.pod.namespace}/events"
    return [event.get("note", "") for event in stage.scene.kube.api.get(path)["items"]]


def test_operator_override_is_set_and_deleted(stage: Stage) -> None:
    name, ctl = stage.pod.full_name, stage.agent.ctl
    stage.annotate(egress="20M")
    with stage.greedy(TX) as expect:
        expect(20)
        limit = ("limit", name, "--egress", "4M", "--ingress", "6M", "--for", "10m", "--reason", "noisy")
        override = stage.agent.ask(*limit)
        assert (override["pod"], override["egress_bps"], override["ingress_bps"]) == (name, 4 * M, 6 * M)
        expect(4)
        stage.agent.restart()
        expect(4)
        assert "noisy" in ctl("limits")
    with stage.greedy(RX) as expect:
        expect(6)
        ctl("limits", "--delete", name)
        expect(45)
    status = stage.scene.kube.api.get(f"/api/v1/namespaces/{stage.pod.namespace}/pods/web")["status"]
    assert [container["restartCount"] for container in status["containerStatuses"]] == [0]
