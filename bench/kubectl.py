"""kubectl-status: the time of `kubectl netqos status` with 1,000 nodes' Leases and agent pods."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from bench.figures import Figure, at_most
from bench.options import Options
from netqos.cluster.model.documents import format_micro_time
from netqos.cluster.model.resources import LEASES
from netqos.koordinator.load import LOAD_KEY, DirectionLoad, Load, PodLoad, encode_load
from netqos.model.levels import Level, PerDirection, PerLevel
from testbed.apiserver.kube import Kube
from testbed.apiserver.programs import find_programs
from testbed.apiserver.server import ApiServer
from testbed.conda.programs import program

NODES = 1000


def lease(node: str, renewed_s: float) -> dict[str, object]:
    """Return the load Lease of a busy node."""
    rates = PerLevel(1_234_567_890, 456_789_000, 8_000_000_000)
    pods = tuple(PodLoad(uid=f"{number:036}", level=Level.L2, rate_bps=10**9) for number in range(5))
    tx, rx = (
        DirectionLoad(total_bps=10**10, rates_bps=rates, is_contended=each, pods=pods)
        for each in (True, False)
    )
    load = Load(
        period_s=300,
        directions=PerDirection(tx=tx, rx=rx),
        findings={"warning": 1},
        codes={"warning": ("slow",)},
    )
    return {
        "metadata": {
            "name": node,
            "labels": {LOAD_KEY: "true"},
            "annotations": {LOAD_KEY: encode_load(load)},
        },
        "spec": {"holderIdentity": node, "renewTime": format_micro_time(renewed_s)},
    }


def kubectl_status(options: Options, nodes: int = NODES) -> list[Figure]:
    """Time the whole command, from process start. The baseline is `kubectl get leases`."""
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(ApiServer(find_programs(), Path(folder) / "data")) as server,
    ):
        server.start()
        kube = Kube(server.admin, "bench")
        for number in range(nodes):
            node = f"node-{number}"
            kube.api.create(LEASES.path(namespace=kube.namespace), lease(node, time.time()))
            kube.create_pod(f"agent-{number}", node=node, labels={"app.kubernetes.io/name": "netqos"})
        environment = os.environ | {
            "PATH": f"{program('kubectl').parent}{os.pathsep}{os.environ['PATH']}",
            "KUBECONFIG": str(server.access.kubeconfig),
            "KUBECACHEDIR": folder,
            "NETQOS_NAMESPACE": kube.namespace,
        }

        def seconds(*command: str) -> float:
            start_s = time.monotonic()
            done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
            assert sum(line.startswith("node-") for line in done.stdout.splitlines()) == nodes
            return time.monotonic() - start_s

        runs = range(options.runs)
        figure = Figure(
            bench="kubectl-status",
            what=f"status of {nodes} nodes from their Leases",
            unit="s",
            runs=tuple(seconds(sys.executable, "-m", "netqos.cli.kubectl.main", "status") for _ in runs),
            target=at_most(2),
            baseline=tuple(seconds("kubectl", "get", "leases", "-n", kube.namespace) for _ in runs),
            baseline_name="kubectl get leases",
        )
        return [figure]
