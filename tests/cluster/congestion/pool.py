"""A pool of nodes with its own label and namespace, and what a user sees of it."""

from __future__ import annotations

import time

from netqos.cluster.model.documents import format_micro_time
from netqos.cluster.model.keys import CONGESTED_TAINT, LOAD_ANNOTATION
from netqos.cluster.model.resources import LEASES
from netqos.koordinator.load import DirectionLoad, Load, PodLoad, encode_load
from netqos.model.levels import Level, PerDirection, PerLevel
from testbed.apiserver.kube import NODES
from testbed.cluster.objects import deployment, deployments_path
from testbed.cluster.plane import NAMESPACE
from testbed.waiting import wait_until

M = 10**6
WATERMARK = {"high": 80, "low": 70, "for": "2s", "evict": True}


class Pool:
    def __init__(self, objects, stem):
        self.objects, self.api = objects, objects.api
        self.name = objects.unique(stem)
        self.labels = {"pool": self.name}
        self.namespace = objects.namespace()

    def node(self, name, **labels):
        name = f"{self.name}-{name}"
        self.objects.node(name, labels={**self.labels, **labels})
        return name

    def deploy(self, name, level="l2", **more):
        """Create a Deployment of one pod in the pool, and return the pod once it runs."""
        annotations = {"koordinator.sh/net-qos-class": level}
        body = deployment(name, 1, annotations=annotations, nodeSelector=self.labels, **more)
        self.api.create(deployments_path(self.namespace), body)
        wait_until(lambda: self.running(name))
        return self.running(name)[0]

    def running(self, app):
        return [
            listed_pod
            for listed_pod in self.objects.pods(self.namespace)
            if listed_pod["metadata"]["labels"]["app"] == app
            and listed_pod["status"]["phase"] == "Running"
            and "deletionTimestamp" not in listed_pod["metadata"]
        ]

    def is_untouched(self, pod):
        meta = pod["metadata"]
        return [running_pod["metadata"]["uid"] for running_pod in self.running(meta["labels"]["app"])] == [
            meta["uid"]
        ]

    def report(self, node, mbps, pods=(), *, age_s=0):
        """Write a node's Lease as its agent would: a total of 100M, and (pod, Mbit/s) pairs in l2."""
        loads = tuple(
            PodLoad(uid=pod["metadata"]["uid"], level=Level.L2, rate_bps=rate * M) for pod, rate in pods
        )
        egress = DirectionLoad(total_bps=100 * M, rates_bps=PerLevel(0, 0, mbps * M), pods=loads)
        idle = DirectionLoad(total_bps=100 * M, rates_bps=PerLevel(0, 0, 0))
        load = Load(period_s=300, window_s=1, directions=PerDirection(tx=egress, rx=idle))
        metadata = {
            "name": node,
            "labels": {LOAD_ANNOTATION: "true"},
            "annotations": {LOAD_ANNOTATION: encode_load(load)},
        }
        spec = {"renewTime": format_micro_time(time.time() - age_s)}
        lease = {"apiVersion": LEASES.api_version, "kind": "Lease", "metadata": metadata, "spec": spec}
        self.api.apply(LEASES.path(node, NAMESPACE), lease)

    def is_tainted(self, node):
        taints = self.api.get(f"{NODES}/{node}")["spec"].get("taints", [])
        return {"key": CONGESTED_TAINT, "effect": "PreferNoSchedule"} in taints

    def events(self, name, reason):
        """Return the messages of an object's Events with this reason."""
        response = self.api.get("/api/v1/events", fieldSelector=f"involvedObject.name={name},reason={reason}")
        return [event["message"] for event in response["items"]]

    def await_event(self, name, reason, part=""):
        wait_until(lambda: any(part in message for message in self.events(name, reason)))
