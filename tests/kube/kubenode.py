"""A namespace node whose daemon watches a real API server through a fault proxy."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Any

from netqos.rig.daemon import Daemon
from netqos.rig.networks import ROUTED, Network
from netqos.rig.node import Rig
from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.faults.proxy import FaultProxy
from testbed.faults.relay import Relay

EGRESS = "koordinator.sh/egress-bandwidth"
EVENTS = "/apis/events.k8s.io/v1/namespaces"
RULES = [
    {"apiGroups": [""], "resources": ["pods", "nodes"], "verbs": ["list", "watch"]},
    {"apiGroups": ["slo.koordinator.sh"], "resources": ["nodeslos"], "verbs": ["list", "watch"]},
    {"apiGroups": ["events.k8s.io"], "resources": ["events"], "verbs": ["create"]},
]


class Node:
    """A daemon with its rig and fault proxy."""

    def __init__(self, rig: Rig, kube: Kube, proxy: FaultProxy, token: str) -> None:
        kubeconfig = write_kubeconfig(rig.folder / "kubeconfig", proxy.url, proxy.ca_file, token=token)
        self.document = {
            "node": {"name": kube.node, "bandwidth": {"tx": "200M", "rx": "150M"}},
            "policy": {"enable": True, "systemNamespaces": [f"{kube.namespace}-system"]},
            "kubernetes": {"enable": True, "kubeconfig": str(kubeconfig)},
        }
        self.rig = rig
        self.proxy = proxy
        self.daemon = Daemon(rig, self.document)

    def status(self) -> dict[str, Any]:
        return dict(self.daemon.client.get("/v1/status"))

    def pods(self) -> dict[str, dict[str, Any]]:
        return {pod["name"]: pod for pod in self.daemon.client.get("/v1/pods")["pods"]}

    def sources(self) -> dict[str, str]:
        return {name: source["state"] for name, source in self.status()["sources"].items()}

    def codes(self) -> set[str]:
        return {finding["code"] for finding in self.status()["findings"]}

    def classes(self) -> str:
        """List the classes without leaf qdisc handles and without L0, whose ceiling the loop adjusts."""
        text = re.sub(
            r"leaf \S+ ", "", self.rig.node.run(["tc", "class", "show", "dev", self.rig.uplink]).stdout
        )
        return "\n".join(
            sorted(
                line
                for line in text.splitlines()
                if not line.startswith(("class htb 4e51:10 ", "class tbf ", "class fq_codel "))
            )
        )


@contextlib.contextmanager
def following(kube: Kube, proxy: FaultProxy, network: Network = ROUTED) -> Iterator[Node]:
    """Create a node with the pod `web`, a service account, and a daemon that is not started yet."""
    kube.create_service_account("netqos", rules=RULES)
    with Rig(pods=("web",), network=network) as rig, Relay(rig, int(proxy.url.rpartition(":")[2])):
        yield Node(rig, kube, proxy, kube.request_token("netqos"))


def fresh(node: Node) -> bool:
    """Return whether every source is fresh, and a pass has applied their first lists, which happens later."""
    status = node.status()
    return status["ready"] and {source["state"] for source in status["sources"].values()} == {"fresh"}
