"""Put nodes, pods and domains into the controller's view."""

from __future__ import annotations

from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.placement.room import MBIT
from netqos.model.levels import PerDirection


def put_node(view, name, mbps, **labels):
    view.nodes.put(name, Node(uid=name, name=name, labels=labels, annotated_bps=mbps and mbps * MBIT))
    return view.nodes.get(name)


def put_pod(view, name, node, bps, *, requested=0, **more):
    claim, requests = Claim(limit_bps=PerDirection(tx=bps, rx=0)), PerDirection(tx=requested, rx=0)
    view.pods.put(
        name, Pod(uid=name, name=name, namespace="", node=node, claim=claim, requested_mbps=requests, **more)
    )
    return view.pods.get(name)


def put_domain(view, name, mbps, **labels):
    spec = {"nodeSelector": {"matchLabels": labels}, "capacity": {"egress": f"{mbps}M"}}
    view.domains.put(name, parse_domain({"metadata": {"name": name}, "spec": spec}))
