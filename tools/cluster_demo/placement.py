"""The demo's second part: the same pods on the same nodes, without and with the controller."""

from __future__ import annotations

from pathlib import Path

from netqos.cluster.model.keys import MBPS
from testbed.apiserver.client import Document
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, condition, pod
from testbed.cluster.plane import Plane
from testbed.waiting import eventually
from tools.cluster_demo.racks import NODE_MBPS, RACK_MBPS, RACK_OF, Placement
from tools.cluster_demo.terminal import DemoFailed, heading, quote, say, wait_for

# (name, count, CPUs, Mbit/s, rack). The scheduler balances CPU, so it sends the streams to the rack without builders.
_PODS = (("builder", 3, 24, 20, "a"), ("stream", 9, 1, 400, None))
_BAR_MBPS = 100


def create_nodes(objects: Objects) -> None:
    for name, rack in RACK_OF.items():
        objects.node(name, bandwidth=f"{NODE_MBPS}M", labels={"rack": rack})


def show(plane: Plane, controllers: Controllers, picture: Path) -> None:
    from tools.cluster_demo.picture import draw  # noqa: PLC0415 matplotlib takes a second to load

    racks = " and ".join(f"{mbps}M" for mbps in RACK_MBPS.values())
    heading(f"Placement: {len(RACK_OF)} nodes of {NODE_MBPS}M, in racks with uplinks of {racks}")
    for name, count, cpus, mbps, rack in _PODS:
        say(f"{count} {name}s with {cpus} CPU and {mbps}M, in {f'rack {rack}' if rack else 'any rack'}")
    controllers.stop()
    objects = Objects(plane)
    create_nodes(objects)
    before = _place(plane, "Without the controller", 5)
    if not before.overloaded("rack"):
        raise DemoFailed("the scheduler kept the racks within their capacity by itself")

    for rack, mbps in RACK_MBPS.items():
        objects.domain(f"rack-{rack}", {"rack": rack}, capacity={"egress": f"{mbps}M"})
    controllers.start(replicas=1, direct=True)
    wait_for("the nodes' offers", lambda: all(map(_has_offer, plane.api.get(NODES)["items"])))
    after = _place(plane, "With the controller", 6)
    if after.overloaded(""):
        raise DemoFailed("the controller let a node or a rack exceed its capacity")
    nodes_mbps = NODE_MBPS * list(RACK_OF.values()).count("b")
    claimed_mbps = sum(after.of_rack("b"))
    say(f"The nodes of rack b have {nodes_mbps}M, but its limit stopped the claims at {claimed_mbps}M.")
    draw([before, after], picture)
    say(f"\nThe picture is in {picture}")


def _has_offer(node: Document) -> bool:
    return MBPS.tx in node["status"]["allocatable"]


def _place(plane: Plane, title: str, step: int) -> Placement:
    """Create the pods, wait until each is bound or unschedulable, print the result, and delete them."""
    heading(f"{step}. {title}")
    objects = Objects(plane)
    namespace = objects.namespace()
    mbps_of = {}
    for name, count, cpus, mbps, rack in _PODS:
        for number in range(count):
            body = pod(f"{name}-{number}", egress=f"{mbps}M", nodeSelector={"rack": rack} if rack else {})
            body["spec"]["containers"][0]["resources"] = {
                "requests": {"cpu": cpus, "memory": f"{4 * cpus}Gi"}
            }
            mbps_of[plane.api.create(pods_path(namespace), body)["metadata"]["name"]] = mbps
        # The builders go first. While a rack fills, a pod can be unschedulable until the offers have caught up.
        eventually(
            lambda: all("nodeName" in listed_pod["spec"] for listed_pod in objects.pods(namespace)),
            45,
            pause_s=0.25,
        )
    wait_for("the scheduler", lambda: all(map(_is_settled, objects.pods(namespace))))
    placement = Placement(title, {node_name: [] for node_name in RACK_OF}, [])
    for listed_pod in objects.pods(namespace):
        if node := listed_pod["spec"].get("nodeName"):
            placement.claims[node].append(mbps_of[listed_pod["metadata"]["name"]])
        else:
            placement.pending.append(
                f"{listed_pod['metadata']['name']}: {condition(listed_pod, 'PodScheduled')['message']}"
            )
    objects.close()
    for label, claims, capacity in placement.rows():
        print(f"    {label if label.startswith('rack') else '  ' + label:<10} {_bar(sum(claims), capacity)}")
    quote("\n".join((placement.summary(), *placement.pending)))
    return placement


def _is_settled(listed_pod: Document) -> bool:
    return (
        "nodeName" in listed_pod["spec"]
        or condition(listed_pod, "PodScheduled").get("reason") == "Unschedulable"
    )


def _bar(claimed: int, capacity: int) -> str:
    filled = round(claimed / _BAR_MBPS)
    room = capacity // _BAR_MBPS
    bar = f"[{'#' * min(filled, room):.<{room}}]{'!' * (filled - room)}"
    return f"{claimed:>4}M of {capacity}M {bar}"
