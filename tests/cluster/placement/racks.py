"""Create racks, and read what their nodes offer and where pods went."""

from __future__ import annotations

from netqos.cluster.model.documents import quantity
from netqos.cluster.model.keys import MBPS
from testbed.apiserver.kube import NODES
from testbed.cluster.objects import condition


def offer(api, node):
    status = api.get(f"{NODES}/{node}")["status"]
    offered = status["allocatable"].get(MBPS.tx)
    assert offered == status["capacity"].get(MBPS.tx)
    return None if offered is None else quantity(offered)


def rack(objects, capacity, *, nodes=2, bandwidth="10G", **spec):
    name = objects.unique("rack")
    objects.domain(name, {"rack": name}, capacity={"egress": capacity}, **spec)
    names = [f"{name}-{n}" for n in range(nodes)]
    for node in names:
        objects.node(node, bandwidth=bandwidth, labels={"rack": name})
    return name, names


def outcome(document):
    """Return a pod's rack, `insufficient` once the scheduler says so, or None."""
    if node := document["spec"].get("nodeName"):
        return node.rpartition("-")[0]
    is_short = f"Insufficient {MBPS.tx}" in condition(document, "PodScheduled").get("message", "")
    return "insufficient" if is_short else None
