"""cluster-expander: the time to answer the autoscaler, for 100 options that each list 1,000 pods."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.autoscaler import NEW, OLD, authority, best_options, encode_request, encoded
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, pod
from testbed.cluster.plane import Plane

GROUPS = 100
DOMAINS = 10
PODS = 1000


def cluster_expander(options: Options) -> list[Figure]:
    """Time whole calls, with connection and reservation. The baseline has one pod in each option."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Plane(Path(folder)) as plane,
        Controllers(plane) as controllers,
    ):
        templates, pods = _populate(Objects(plane))
        controllers.start("--expander-listen={expander}", replicas=1, direct=True)
        port = controllers.replicas[0].expander_port
        ca_pem = authority(plane)

        def request(listed: list[bytes], numbers: tuple[int, int]) -> bytes:
            return encode_request([(group, 5, listed) for group in templates], templates, numbers)

        def seconds(body: bytes) -> float:
            start_s = time.monotonic()
            kept = best_options(port, ca_pem, body)
            assert len(kept) == GROUPS // DOMAINS, kept
            return time.monotonic() - start_s

        seconds(request(pods[:1], NEW))  # waits for the listener
        figures = []
        for name, numbers in (("current", NEW), ("old", OLD)):
            # Each call lists the pods under new names of the same length, so that it needs a new reservation.
            renamed = [
                [encoded_pod.replace(b"run-0000", b"run-%d%03d" % (numbers[0], run)) for encoded_pod in pods]
                for run in range(options.runs)
            ]
            figures.append(
                Figure(
                    bench="cluster-expander",
                    what=f"{GROUPS} options with {PODS} pods each, {name} wire format",
                    unit="s",
                    runs=tuple(seconds(request(listed, numbers)) for listed in renamed),
                    target=at_most(1),
                    baseline=tuple(
                        seconds(request([listed[0].replace(b"run-", b"one-")], numbers)) for listed in renamed
                    ),
                    baseline_name="one pod each",
                    note=f"a request of {len(request(pods, numbers)) / 1e6:.0f} MB; the autoscaler waits 5 s",
                )
            )
        return figures


def _populate(objects: Objects) -> tuple[dict[str, bytes], list[bytes]]:
    """Return the template of each node group and the pending pods, as the API server encodes them."""
    plane = objects.plane
    templates = {}
    pods = []
    for number in range(DOMAINS):
        objects.domain(f"rack-{number}", {"rack": str(number)}, capacity={"egress": "40G"}, maxNodes=1000)
    for number in range(GROUPS):
        objects.node(f"group-{number}", bandwidth="10G", labels={"rack": str(number % DOMAINS)})
        templates[f"group-{number}"] = encoded(plane, f"{NODES}/group-{number}")
    namespace = objects.namespace()
    for number in range(PODS):
        name = f"run-0000-{number}"
        objects.api.create(pods_path(namespace), pod(name, egress=f"{10 + number % 50}M"))
        pods.append(encoded(plane, pods_path(namespace, name)))
    return templates, pods
