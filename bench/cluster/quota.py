"""A NetworkQuota beside the stock ResourceQuota.

cluster-quota: pod creations a second. cluster-refusals: the time that a refusal takes at a full, quiet quota.
"""

from __future__ import annotations

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from netqos.rig.analysis import median
from testbed.apiserver.kube import pods_path
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, pod
from testbed.cluster.plane import DEADLINE_S, Plane
from testbed.cluster.quotas import refusal, tenant, wait_ready
from testbed.waiting import wait_until

PODS = 400
CLIENTS = 8
WARM_UP = 24
RUNNING_TASKS = 10
WAITING_TASKS = 20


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
            stock.append(_rate(objects, _with_resource_quota(objects, pods=100_000)))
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


def cluster_refusals(options: Options) -> list[Figure]:
    """Try waiting tasks one after another, as a workflow engine does. The baseline has no webhook installed."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Plane(Path(folder)) as plane,
        Controllers(plane) as controllers,
    ):
        objects = Objects(plane)
        plane.start_manager("resourcequota")
        namespace = _with_resource_quota(objects, pods=RUNNING_TASKS)
        _start_tasks(objects, namespace)
        stock = tuple(_refusal_s(objects, namespace) for _ in range(options.runs))
        plane.stop_components()
        controllers.start(replicas=1, direct=True)
        full = f"{RUNNING_TASKS * 10}M"
        team = tenant(objects, {"egress": full})
        wait_ready(plane.api, team.ledger)
        _start_tasks(objects, team.namespace)
        team.wait_charged(full)
        managed = tuple(_refusal_s(objects, team.namespace) for _ in range(options.runs))
    return [
        Figure(
            bench="cluster-refusals",
            what="a refusal at a full, quiet quota",
            unit="s",
            runs=managed,
            baseline=stock,
            baseline_name="ResourceQuota",
            note=f"median of {WAITING_TASKS} pods in a row, beside {RUNNING_TASKS} that fill the quota; one replica",
        ),
        Figure(
            bench="cluster-refusals",
            what="the same, beyond ResourceQuota's",
            unit="s",
            runs=tuple(managed_s - stock_s for managed_s, stock_s in zip(managed, stock, strict=True)),
            target=at_most(0.15),
        ),
    ]


def _start_tasks(objects: Objects, namespace: str) -> None:
    for number in range(RUNNING_TASKS):
        objects.api.create(pods_path(namespace), pod(f"running-{number}", egress="10M"))


def _refusal_s(objects: Objects, namespace: str) -> float:
    """Return the median time in which a full quota refuses a pod."""
    times_s = []
    for number in range(WAITING_TASKS):
        task = pod(f"waiting-{number}", egress="10M", labels={"workflow": "nightly"})
        start_s = time.monotonic()
        message = refusal(objects.api.create, pods_path(namespace), task)
        times_s.append(time.monotonic() - start_s)
        assert "exceeded quota" in message, message
    return median(times_s)


def _with_resource_quota(objects: Objects, *, pods: int) -> str:
    namespace = objects.namespace()
    path = f"/api/v1/namespaces/{namespace}/resourcequotas"
    objects.api.create(path, {"metadata": {"name": "pods"}, "spec": {"hard": {"pods": str(pods)}}})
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
