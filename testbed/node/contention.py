"""netqosd with one sending and one receiving pod per level, for testing guarantees.

Senders and receivers are separate pods, because a flow's ACKs would queue behind the same pod's opposite flow.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from netqos.model.levels import Level
from testbed.node.load import RX, TX, Key, Load
from testbed.node.policies import Guarantees, M
from testbed.node.real_node import wait_until
from testbed.node.scene import Scene

CLASS = "koordinator.sh/net-qos-class"
SENDERS = {"online": Level.L0, "service": Level.L1, "batch": Level.L2}
RECEIVERS = {f"{name}-in": level for name, level in SENDERS.items()}
LINE_BPS = 60 * M

_POD_METADATA: Mapping[Level, Mapping[str, Any]] = {
    Level.L0: {"annotations": {CLASS: "L0"}},
    Level.L1: {"labels": {"koordinator.sh/qosClass": "LS"}},
    Level.L2: {},
}


class Contention:
    """Six pods, assigned their levels in three ways, on a node with a policy."""

    def __init__(self, scene: Scene, policy: dict[str, Any], *, line_bps: int = LINE_BPS) -> None:
        """Start netqosd and the pods. `line_bps` is the ingress line rate, which must exceed the policy's total."""
        self.scene = scene
        scene.kube.create_slo(policy)
        scene.limit_line(line_bps)
        self.agent = scene.start_agent()
        wanted = {**SENDERS, **RECEIVERS}
        for name, level in wanted.items():
            scene.pods.create(name, **_POD_METADATA[level])
        for name in wanted:
            scene.pods.wait_running(name)
        expected = {name: level.name for name, level in wanted.items()}
        wait_until(lambda: self._levels() == expected, "all pods are known", 30)

    def load(self, *, streams: int = 2) -> Load:
        """Return a traffic generator. One connection would leave its level idle during a retransmission timeout."""
        return Load(self.scene.pods, streams=streams)

    def start_all(self, load: Load) -> None:
        """Saturate both directions in every level."""
        load.start(SENDERS, [TX])
        load.start(RECEIVERS, [RX])

    def start(self, load: Load, wanted: Level) -> None:
        """Saturate both directions in one level."""
        load.start([name for name, level in SENDERS.items() if level is wanted], [TX])
        load.start([name for name, level in RECEIVERS.items() if level is wanted], [RX])

    def guaranteed(self, guarantees: Guarantees) -> Mapping[Key, float]:
        """Convert rates per level to rates per flow."""
        sent = {(name, TX): guarantees[level, TX] for name, level in SENDERS.items()}
        return {**sent, **{(name, RX): guarantees[level, RX] for name, level in RECEIVERS.items()}}

    def _levels(self) -> Mapping[str, str]:
        return {pod["name"]: pod["level"] for pod in self.agent.client.get("/v1/pods")["pods"]}
