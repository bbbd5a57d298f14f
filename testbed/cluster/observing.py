"""Observe replicas from outside: their metrics, their Lease, and reviews sent through the API server."""

from __future__ import annotations

import contextlib
import threading
from collections import Counter

from prometheus_client.parser import text_string_to_metric_families

from testbed.apiserver.client import ApiError
from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import pod
from testbed.cluster.plane import NAMESPACE
from testbed.waiting import wait_until


def metric(replica, name, **labels):
    """Return the sum of a metric's samples that have these labels, or None if there is none."""
    # Tests poll this, and parsing every line is slow.
    lines = [
        line for line in replica.get("/metrics")[1].splitlines() if name in line and not line.startswith("#")
    ]
    values = [
        sample.value
        for family in text_string_to_metric_families("\n".join(lines))
        for sample in family.samples
        if sample.name in {name, f"netqos_controller_{name}"} and labels.items() <= sample.labels.items()
    ]
    return sum(values) if values else None


def leaders(controllers):
    return [
        replica for replica in controllers.replicas if replica.is_running and metric(replica, "leader") == 1
    ]


def is_admitted(api, namespace):
    try:
        api.create(pods_path(namespace), pod("probe"), dryRun="All")
    except ApiError:
        return False
    return True


def project_namespace(objects, controllers):
    """Create a namespace in which a review that fails refuses the pod, and wait until all replicas know it."""
    project = objects.unique("project")
    objects.project(project)
    namespace = objects.namespace(project)
    wait_until(
        lambda: all(
            metric(replica, "objects", resource="networkprojects") for replica in controllers.replicas
        )
    )
    wait_until(lambda: is_admitted(objects.api, namespace))
    return namespace


@contextlib.contextmanager
def reviews(api, namespace, *, threads=2, between=lambda: None):
    """Send dry runs until the block ends, and yield a count of the outcomes: `ok`, or the error's text."""
    outcomes = Counter()
    stop = threading.Event()

    def send():
        while not stop.wait(0.05):
            try:
                api.create(pods_path(namespace), pod("probe"), dryRun="All")
                between()
                outcomes["ok"] += 1
            except Exception as problem:  # noqa: BLE001 every failure is an outcome
                outcomes[repr(problem)] += 1

    senders = [threading.Thread(target=send) for _ in range(threads)]
    for sender in senders:
        sender.start()
    try:
        yield outcomes
    finally:
        stop.set()
        for sender in senders:
            sender.join()


def events(api, reason, namespace=NAMESPACE):
    """Return the messages of the Events with a reason, by default those on the leader's Lease."""
    response = api.get(f"/api/v1/namespaces/{namespace}/events", fieldSelector=f"reason={reason}")
    return [event["message"] for event in response["items"]]
