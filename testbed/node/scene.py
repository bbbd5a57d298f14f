"""One test's namespace, pods and netqosd on the shared node. Teardown checks that the node is unchanged."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any

from testbed.apiserver.kube import Kube
from testbed.namespaces.line import limit_line
from testbed.node.agent import Agent
from testbed.node.cni import NETWORKS
from testbed.node.footprint import footprint, wait_as_before
from testbed.node.pods import BURSTABLE, GUARANTEED, Pods
from testbed.node.real_node import WIRE_DEVICE, RealNode, wait_until
from testbed.permissions import L0_FOR_ALL

Document = Mapping[str, Any]


class Scene:
    """A context manager for one test's resources."""

    def __init__(self, node: RealNode, name: str) -> None:
        """Include `name` in the names of created objects."""
        self.node = node
        self._name = name
        self._stack = ExitStack()

    def __enter__(self) -> Scene:
        """Snapshot the node and create the namespace."""
        self._before = footprint(self.node)
        self.kube = Kube(self.node.api, self._name, node=self.node.name)
        self.pods = Pods(self.node, self.kube)
        self._stack.callback(wait_as_before, self.node, self._before)
        self._stack.callback(self.kube.close)
        self._stack.callback(self.pods.close)
        return self

    def __exit__(self, *_: object) -> None:
        """Remove everything; raise AssertionError if the node differs from the snapshot."""
        self._stack.close()

    def start_agent(self, document: Document | None = None) -> Agent:
        """Start netqosd and wait until it is ready. Teardown uninstalls it.

        Every namespace may use L0, unless the document has its own `policy`.
        """
        agent = Agent(self.node, {"policy": {"namespaces": L0_FOR_ALL}, **(document or {})})
        self._stack.callback(agent.cleanup)
        agent.start()
        return agent

    def limit_line(self, rate_bps: int) -> None:
        """Limit traffic towards the node to a line rate until teardown; a veth pair has none."""
        self._stack.callback(self.node.wire.run, ["tc", "qdisc", "del", "dev", WIRE_DEVICE, "root"])
        limit_line(self.node.wire, WIRE_DEVICE, rate_bps)

    def connect_by(self, network: str) -> None:
        """Connect new pods with another CNI network until teardown."""
        self._stack.callback(self.node.set_network, NETWORKS["bridge"])
        self._stack.callback(self.pods.close)
        self.node.set_network(NETWORKS[network])


def warm_up(node: RealNode) -> None:
    """Run a few pods, so that the node creates its permanent bridge, QoS cgroups and iptables chains."""
    for action in ("-A", "-D"):
        node.node.run(["iptables", "-t", "nat", action, "POSTROUTING", "-j", "ACCEPT"])
    pods = Pods(node, Kube(node.api, "warm-up", node=node.name))
    for name, resources in (("guaranteed", GUARANTEED), ("burstable", BURSTABLE), ("best-effort", {})):
        pods.create(name, resources=resources)
    for name in ("guaranteed", "burstable", "best-effort"):
        pods.wait_running(name)
    pods.close()
    wait_until(lambda: "/pod" not in str(node.machine.cgroups()), "the cgroups of pods are gone", 20)
