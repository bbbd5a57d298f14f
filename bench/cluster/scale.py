"""cluster-scale: a replica's memory, startup and resync at 1,000 nodes and 20,000 pods, beside a tenth of that.

The objects are created through a real API server while no controller runs. No kubelet reports a pod's status, which
the controller's records would not keep anyway.
"""

from __future__ import annotations

import re
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from netqos.cluster.model.documents import format_micro_time
from netqos.cluster.model.keys import LOAD_ANNOTATION, MBPS
from netqos.cluster.model.resources import DEPLOYMENTS, LEASES, PODS, REPLICA_SETS
from netqos.koordinator.load import DirectionLoad, Load, PodLoad, encode_load
from netqos.model.levels import Level, PerDirection, PerLevel
from testbed.cluster.controllers import Controllers, Replica
from testbed.cluster.objects import Objects, deployment
from testbed.cluster.observing import metric
from testbed.cluster.plane import NAMESPACE, Plane
from testbed.waiting import eventually

RACKS, NODES_PER_RACK, PODS_PER_NODE = 50, 20, 20
"""Each rack has a domain, a project, a namespace, and as many Deployments as nodes."""

SETTLE_S = 5


def cluster_scale(options: Options) -> list[Figure]:
    """Start one replica, which also leads, on a tenth of the cluster and then on all of it."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Plane(Path(folder)) as plane,
        Controllers(plane) as controllers,
    ):
        objects = Objects(plane)
        results = []
        objects.quota("uplink", {"egress": "100T", "ingress": "100T"})
        objects.quota("team", {"egress": "1T"}, scope="Project")
        objects.policy("all", {}, watermark={"evict": True})
        for racks in (range(RACKS // 10), range(RACKS // 10, RACKS)):
            with ThreadPoolExecutor(8) as pool:
                list(pool.map(lambda rack: _seed(objects, rack), racks))
            results.append([_measure(controllers, racks.stop) for _ in range(options.runs)])
            say(f"cluster-scale: {racks.stop * NODES_PER_RACK} nodes: {results[-1]}")
    small, large = results
    nodes = RACKS * NODES_PER_RACK

    def figures(key: str, what: str, unit: str, limit: float | None = None) -> list[Figure]:
        runs, baseline = (tuple(measurements[key] for measurements in size) for size in (large, small))
        growth = tuple(at_full_size / other for at_full_size, other in zip(runs, baseline, strict=True))
        return [
            Figure(
                bench="cluster-scale",
                what=what,
                unit=unit,
                runs=runs,
                target=limit and at_most(limit),
                baseline=baseline,
                baseline_name="a tenth",
                note=f"{nodes} nodes, {nodes * PODS_PER_NODE} pods, {nodes} Deployments",
            ),
            Figure(bench="cluster-scale", what=f"{what}, growth", unit="x", runs=growth, target=at_most(10)),
        ]

    return [
        *figures("memory_mib", "peak resident memory of the leader", "MiB", 300),
        *figures("resync_s", "resync of all quotas from scratch", "s"),
        *figures("ready_s", "time from start to ready", "s"),
    ]


def _measure(controllers: Controllers, racks: int) -> dict[str, float]:
    replica = Replica(controllers.plane, [], None)
    controllers.replicas.append(replica)
    start_s = time.monotonic()
    controllers.revive()
    ready_s = time.monotonic() - start_s
    # The first resync counts everything; the next comes a second later at the earliest.
    assert eventually(lambda: metric(replica, "resync_seconds"), 120, pause_s=0.1), replica.log()[-2000:]
    resync_s = metric(replica, "resync_seconds")
    assert metric(replica, "objects", resource="pods") == racks * NODES_PER_RACK * PODS_PER_NODE
    time.sleep(SETTLE_S)
    assert metric(replica, "loop_failures_total") == 0, replica.log()[-2000:]
    status = Path(f"/proc/{replica.process.pid}/status").read_text(encoding="ascii")
    controllers.stop()
    return {
        "memory_mib": int(re.search(r"VmHWM:\s+(\d+)", status)[1]) / 1024,
        "resync_s": resync_s,
        "ready_s": ready_s,
    }


def _seed(objects: Objects, rack: int) -> None:
    name = f"rack{rack}"
    objects.domain(name, {"rack": name}, capacity={"egress": "100G", "ingress": "100G"}, watermark={})
    objects.project(name, quotas=["team", "uplink"])
    namespace = objects.namespace(name)
    nodes = [f"{name}-node{number}" for number in range(NODES_PER_RACK)]
    for node in nodes:
        objects.node(
            node, labels={"rack": name, **{f"example.org/label-{n}": f"value-{n}" for n in range(15)}}
        )
    for number, node in enumerate(nodes):
        uids = _workload(objects, namespace, f"app{number}", nodes, mbps=10 + number)
        pods = tuple(PodLoad(uid=uid, level=Level.L1, rate_bps=10**7) for uid in uids[:5])
        load = DirectionLoad(total_bps=10**10, rates_bps=PerLevel(10**6, 10**9, 10**9), pods=pods)
        report = encode_load(Load(period_s=300, directions=PerDirection(tx=load, rx=load)))
        metadata = {
            "name": node,
            "labels": {LOAD_ANNOTATION: "true"},
            "annotations": {LOAD_ANNOTATION: report},
        }
        lease = {"metadata": metadata, "spec": {"renewTime": format_micro_time(time.time())}}
        objects.api.create(LEASES.path(namespace=NAMESPACE), lease)


def _workload(objects: Objects, namespace: str, name: str, nodes: list[str], *, mbps: int) -> list[str]:
    """Create a Deployment, its ReplicaSet and its bound pods. Return the pods' UIDs."""
    amounts = {"cpu": "100m", "memory": "128Mi", MBPS.tx: str(mbps), MBPS.rx: str(mbps)}
    container = {"name": "main", "image": "example.org/none:1", "resources": {"limits": amounts}}
    body = deployment(name, PODS_PER_NODE, egress=f"{mbps}M", ingress=f"{mbps}M", containers=[container])

    def create(resource, metadata, spec, owner=None):
        if owner is not None:
            reference = {key: owner[key] for key in ("apiVersion", "kind")} | {
                "name": name,
                "controller": True,
            }
            metadata = {**metadata, "ownerReferences": [{**reference, "uid": owner["metadata"]["uid"]}]}
        return objects.api.create(resource.path(namespace=namespace), {"metadata": metadata, "spec": spec})

    top = create(DEPLOYMENTS, body["metadata"], body["spec"])
    del body["spec"]["strategy"]
    replica_set = create(REPLICA_SETS, body["metadata"], body["spec"], top)
    template = body["spec"]["template"]
    return [
        create(
            PODS,
            {**template["metadata"], "name": f"{name}-{number}"},
            {**template["spec"], "nodeName": nodes[number % len(nodes)]},
            replica_set,
        )["metadata"]["uid"]
        for number in range(PODS_PER_NODE)
    ]
