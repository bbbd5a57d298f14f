"""cluster-reviews: the latency of admission reviews that reserve nothing, at 100 a second."""

from __future__ import annotations

import asyncio
import copy
import json
import ssl
import tempfile
import time
from pathlib import Path

import aiohttp

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options
from netqos.rig.analysis import percentile
from testbed.apiserver.kube import pods_path
from testbed.cluster.autoscaler import authority
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, pod
from testbed.cluster.plane import Plane

RATE = 100
SECONDS = 10
PODS = 200
CONNECTIONS = 8
"""Opened beforehand, because the API server keeps its connections."""


def cluster_reviews(options: Options) -> list[Figure]:
    """Send reviews to one replica on a fixed schedule. The baseline is the same review in an exempt namespace."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Plane(Path(folder)) as plane,
        Controllers(plane) as controllers,
    ):
        url = controllers.start(replicas=1, direct=True).url
        old = _populate(Objects(plane))
        lowered = copy.deepcopy(old)
        lowered["metadata"]["annotations"]["koordinator.sh/egress-bandwidth"] = "150M"
        update = {"operation": "UPDATE", "object": lowered, "oldObject": old}
        creation = {"operation": "CREATE", "object": pod("new")}
        cases = {
            "validation of a lowered limit under a quota": ("validate", update),
            "mutation with defaults, requests and spreading": ("mutate", creation),
        }
        tls = ssl.create_default_context(cadata=authority(plane).decode())

        def p99(path: str, fields: dict, namespace: str) -> float:
            return percentile(asyncio.run(_send(f"{url}/{path}", tls, _review(fields, namespace))), 99)

        return [
            Figure(
                bench="cluster-reviews",
                what=f"{what}: p99",
                unit="ms",
                runs=tuple(p99(*case, old["metadata"]["namespace"]) for _ in range(options.runs)),
                target=at_most(25),
                baseline=(p99(*case, "kube-system"),),
                baseline_name="exempt namespace",
                note=f"{RATE} a second for {SECONDS} s over TLS; {PODS} pods in the project",
            )
            for what, case in cases.items()
        ]


def _populate(objects: Objects) -> dict:
    """Create a project under a quota, and return one of its pods."""
    objects.node("node", bandwidth="100G")
    objects.quota("uplink", {"egress": "1T"})
    objects.project("shop", quotas=["uplink"], defaults={"level": "l2", "egress": "200M"})
    path = pods_path(objects.namespace("shop"))
    return [objects.api.create(path, pod(f"pod-{number}")) for number in range(PODS)][-1]


def _review(fields: dict, namespace: str) -> bytes:
    resource = {"group": "", "version": "v1", "resource": "pods"}
    request = {"uid": "1", "resource": resource, "namespace": namespace, "userInfo": {"username": "tenant"}}
    review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request | fields}
    return json.dumps(review).encode()


async def _send(url: str, tls: ssl.SSLContext, body: bytes) -> list[float]:
    """Return latencies in milliseconds, counted from the scheduled time so that no stall is hidden."""
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls, limit=CONNECTIONS)) as session:

        async def ask(due_s: float) -> float:
            async with session.post(url, data=body) as response:
                answer = (await response.json())["response"]
            assert answer["allowed"], answer
            return 1000 * (time.monotonic() - due_s)

        await asyncio.gather(*(ask(time.monotonic()) for _ in range(CONNECTIONS)))
        start_s = time.monotonic()
        tasks = []
        for number in range(RATE * SECONDS):
            due_s = start_s + number / RATE
            await asyncio.sleep(due_s - time.monotonic())
            tasks.append(asyncio.create_task(ask(due_s)))
        return await asyncio.gather(*tasks)
