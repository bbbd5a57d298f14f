"""kube-namespaces: the first start with 500 pods in 100 namespaces, with shared limits and without.

As in `many`, the pods share one veth pair.
"""

from __future__ import annotations

import time

from bench.harness import crowd
from bench.harness.figures import Figure, at_most
from bench.harness.options import Options
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.apiserver.server import ApiServer
from testbed.faults.relay import Relay
from testbed.setups.watching_node import cluster

_PODS = 500
_NAMESPACES = 100
_SHARED = {
    "match": ["team-*"],
    "defaultLevel": "l2",
    "sharedLimits": {"l2": {"egress": "50M", "ingress": "5%"}},
}


def kube_namespaces(options: Options) -> list[Figure]:
    """Measure the time from the daemon's start until it is ready, on each backend."""
    with cluster() as (server, kube):
        names = [kube.create_namespace(f"team-{number}") for number in range(_NAMESPACES)]
        for number, address in enumerate(crowd.addresses(_PODS)):
            kube.create_pod(f"pod-{number}", ips=[address], namespace=names[number % _NAMESPACES])
        return [
            Figure(
                bench="kube-namespaces",
                what=f"{backend}, {'with' if entries else 'without'} shared limits: first start",
                unit="s",
                runs=tuple(_start_s(server, kube, backend, entries) for _ in range(options.runs)),
                target=at_most(4) if entries else None,
            )
            for backend in options.chosen(("tc", "ebpf"))
            for entries in (None, [_SHARED])
        ]


def _start_s(server: ApiServer, kube: Kube, backend: str, entries: object) -> float:
    access = server.access
    with (
        backend_sections(backend) as sections,
        Rig(pods=(crowd.NAME,)) as rig,
        Relay(rig, int(access.url.rpartition(":")[2])),
    ):
        crowd.add_addresses(rig, _PODS)
        kubeconfig = write_kubeconfig(
            rig.folder / "kubeconfig", access.url, access.ca_file, token=access.token
        )
        document = {
            "node": {"name": kube.node, "bandwidth": {"tx": "900M", "rx": "800M"}},
            "policy": {"enable": True, "namespaces": entries},
            "kubernetes": {"enable": True, "kubeconfig": str(kubeconfig)},
        }
        daemon = Daemon(rig, document | sections)
        started_s = time.monotonic()
        daemon.start(timeout_s=60)
        try:
            daemon.client.wait_until("/v1/status", lambda status: status["ready"])
            elapsed_s = time.monotonic() - started_s
            enforcement = daemon.client.get("/v1/explain?pod=team-0/pod-0")["enforcement"]
        finally:
            daemon.stop(timeout_s=60)
        if entries and not any(item["what"] == "shared limit" and item["enforced"] for item in enforcement):
            raise RuntimeError(f"the shared limit is not enforced: {enforcement}")
        return elapsed_s
