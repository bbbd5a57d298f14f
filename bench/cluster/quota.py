"""cluster-quota: pod creations a second under a NetworkQuota, beside the stock ResourceQuota."""

from __future__ import annotations

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.harness.figures import Figure
from bench.harness.options import Options, say
from testbed.apiserver.kube import pods_path
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, pod
from testbed.cluster.plane import DEADLINE_S, Plane
from testbed.cluster.quotas import tenant, wait_ready
from testbed.waiting import wait_until

PODS = 400
CLIENTS = 8
WARM_UP = 24


def cluster_quota(options: Options) -> list[Figure]:
    """Create bare pods, each of which must reserve. The baseline runs with no webhook installed."""
    managed = []
    stock = []
    unbound = []
    with (
        tempfile.TemporaryDirectory() as folder,
        Plane(Path(folder)) as plane,
        Controllers(plane) as controllers,
    ):
        objects = Objects(plane)
        objects.node("node", bandwidth="100G")
        for _ in range(options.runs):
            controllers.stop()
            plane.start_manager("resourcequota")
            stock.append(_rate(objects, _with_resource_quota(objects)))
            plane.stop_components()
            controllers.start(replicas=1, direct=True)
            team = tenant(objects, {"egress": "1T"})
            wait_ready(plane.api, team.ledger)
            managed.append(_rate(objects, team.namespace))
            team.wait_charged(f"{(PODS + WARM_UP) * 10}M")
            project = objects.unique("team")
            objects.project(project)
            unbound.append(_rate(objects, objects.namespace(project)))
            say(f"cluster-quota: {managed[-1]:.0f} a second beside {stock[-1]:.0f}")
    note = f"{PODS} bare pods from {CLIENTS} clients; one replica"
    return [
        Figure(
            bench="cluster-quota",
            what="pod creations",
            unit="/s",
            runs=tuple(managed),
            baseline=tuple(stock),
            baseline_name="ResourceQuota",
            note=note,
        ),
        Figure(
            bench="cluster-quota",
            what="pod creations, relative to ResourceQuota",
            unit="",
            runs=tuple(managed_rate / other for managed_rate, other in zip(managed, stock, strict=True)),
        ),
        Figure(
            bench="cluster-quota",
            what="the same in a project without a quota",
            unit="",
            runs=tuple(unbound_rate / other for unbound_rate, other in zip(unbound, stock, strict=True)),
            note="both webhooks and no ledger: the most that the row above could reach",
        ),
    ]


def _with_resource_quota(objects: Objects) -> str:
    namespace = objects.namespace()
    path = f"/api/v1/namespaces/{namespace}/resourcequotas"
    objects.api.create(path, {"metadata": {"name": "pods"}, "spec": {"hard": {"pods": "100000"}}})
    wait_until(lambda: objects.api.get(f"{path}/pods")["status"].get("used"), DEADLINE_S)
    return namespace


def _rate(objects: Objects, namespace: str) -> float:
    def create(number: int) -> None:
        objects.api.create(pods_path(namespace), pod(f"pod-{number}", egress="10M"))

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(create, range(WARM_UP)))
        start_s = time.monotonic()
        list(pool.map(create, range(WARM_UP, WARM_UP + PODS)))
        return PODS / (time.monotonic() - start_s)
