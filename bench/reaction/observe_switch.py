"""observe-switch: the time that the Node's label takes to act.

The agent follows a real API server. Each pod has its own veth pair and a limit in both directions.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.harness import crowd
from bench.harness.figures import Figure, at_most
from bench.harness.options import Options
from netqos.model.mode import MODE_LABEL
from netqos.rig.bpffs import private_bpffs
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from testbed.apiserver.kube import NODES, Kube
from testbed.faults.relay import Relay
from testbed.setups.watching_node import cluster
from testbed.waiting import wait_until

_SWITCH_PODS = 110
_LIMITS = {"koordinator.sh/egress-bandwidth": "10M", "koordinator.sh/ingress-bandwidth": "16k"}


@dataclass(frozen=True, slots=True)
class _Node:
    kube: Kube
    rig: Rig
    daemon: Daemon
    pins: Path

    def switch(self, mode: str, is_done: Callable[[], bool]) -> float:
        """Label the Node, and return the seconds until `is_done`."""
        started_s = time.monotonic()
        self.kube.api.patch(f"{NODES}/{self.kube.node}", {"metadata": {"labels": {MODE_LABEL: mode}}})
        wait_until(is_done)
        return time.monotonic() - started_s

    def objects(self) -> object:
        """Return the qdiscs of all devices, the nft tables and the BPF pins."""
        return self.rig.node.run(["sh", "-c", "tc qdisc show; nft list tables"]).stdout, list(
            self.pins.glob("*")
        )

    def is_enforced(self) -> bool:
        """Check whether every limit is enforced."""
        pods = self.daemon.client.get("/v1/pods")["pods"]
        return all(limit["enforced_by"] for pod in pods for limit in pod["limits"].values())


def observe_switch(options: Options) -> list[Figure]:
    """Measure the time from the label to the restored kernel, on each backend."""
    return [_switch(backend, options.runs) for backend in options.chosen(("tc", "ebpf"))]


def _switch(backend: str, runs: int) -> Figure:
    to_enforce = []
    to_observe = []
    with _observing_node(_SWITCH_PODS, backend) as node:
        untouched = node.objects()
        for _ in range(runs):
            to_enforce.append(node.switch("enforce", node.is_enforced))
            time.sleep(3)  # the checks of the pods' traffic attach their counters after the first pass
            assert node.objects() != untouched
            to_observe.append(node.switch("observe", lambda: node.objects() == untouched))
    return Figure(
        bench="observe-switch",
        what=f"{backend}, {_SWITCH_PODS} pods: from the label to the restored kernel",
        unit="s",
        runs=tuple(to_observe),
        target=at_most(5),
        baseline=tuple(to_enforce),
        baseline_name="to enforce",
    )


@contextmanager
def _observing_node(pods: int, backend: str) -> Iterator[_Node]:
    with ExitStack() as stack:
        server, kube = stack.enter_context(cluster())
        pins = stack.enter_context(private_bpffs()) / "netqos"
        rig = stack.enter_context(Rig(pods=(crowd.NAME,)))
        stack.enter_context(Relay(rig, int(server.access.url.rpartition(":")[2])))
        crowd.add_devices(rig, pods)
        for number, address in enumerate(crowd.addresses(pods)):
            kube.create_pod(f"pod-{number}", ips=[address], annotations=_LIMITS)
        document = {
            "node": {"name": kube.node, "mode": "observe"},
            "policy": {"enable": True},
            "kubernetes": {"enable": True, "kubeconfig": str(server.access.kubeconfig)},
            "backends": [backend],
            "backendOptions": {"ebpf": {"pinPath": str(pins)}},
        }
        daemon = Daemon(rig, document)
        daemon.start(timeout_s=60)
        stack.callback(daemon.stop)

        def measures_every_pod() -> bool:
            status = daemon.client.get("/v1/status")
            return bool(status["ready"] and not status["observation"]["unmeasured_pods"])

        wait_until(measures_every_pod)
        yield _Node(kube, rig, daemon, pins)
