"""A cluster with a congested node."""

from __future__ import annotations

from dataclasses import replace

from netqos.cluster.congestion.areas import AreaFinder, utilisation
from netqos.cluster.congestion.victims import Situation, candidates, plan_relief
from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import parse_domain, parse_policy
from netqos.cluster.model.records import Node, NodeLoad, Owner, Pod
from netqos.cluster.model.resources import REPLICA_SETS
from netqos.cluster.model.workloads import parse_workload
from netqos.cluster.state.view import View
from netqos.koordinator.load import DirectionLoad, Load, PodLoad
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.settings.values import Settings

M, NOW_S = 10**6, 10_000


class Cluster:
    """Nodes of 100M with the default watermark: `hot` at 95% and `cold` at 10%."""

    def __init__(self):
        self.view = View(Settings())
        self.view.policies.put("all", parse_policy({"metadata": {"name": "all"}, "spec": {"watermark": {}}}))
        self.node("hot", 95, pods={"busy": (Level.L2, 40)})
        self.node("cold", 10)

    def node(self, name, mbps, *, pods=None, age_s=0, l0_mbps=0, l1_mbps=0, total_mbps=100, **fields):
        fields = {"labels": {"rack": name}, "allocatable": {"pods": 10_000, "cpu": 2000}, **fields}
        self.view.nodes.put(name, Node(uid=name, name=name, **fields))
        loads = tuple(
            PodLoad(uid=uid, level=level, rate_bps=rate * M) for uid, (level, rate) in (pods or {}).items()
        )
        rates_bps = PerLevel(l0_mbps * M, l1_mbps * M, mbps * M)
        egress = DirectionLoad(total_bps=total_mbps * M, rates_bps=rates_bps, pods=loads)
        load = Load(period_s=60, directions=PerDirection(tx=egress, rx=DirectionLoad()))
        self.view.loads.put(name, NodeLoad(name=name, renewed_s=NOW_S - age_s, load=load))
        for pod_load in loads:
            self.pod(pod_load.uid, node=name, claim=Claim(level=pod_load.level))
            self.owner(pod_load.uid, REPLICA_SETS)

    def owner(self, pod, resource, *, metadata=None, **document):
        metadata = {"uid": f"owner-{pod}", "namespace": "shop", **(metadata or {})}
        kind = next(listed_kind for listed_kind in self.view.kinds if listed_kind.resource == resource)
        workload = parse_workload({"metadata": metadata, **document}, kind, Settings())
        self.view.workloads[resource].put(pod, workload)

    def pod(self, name, **fields):
        owner = Owner(api_version="apps/v1", kind="ReplicaSet", name=name, uid=f"owner-{name}")
        pod = self.view.pods.get(name, "shop") or Pod(uid=name, namespace="shop", name=name, owner=owner)
        self.view.pods.put(f"shop/{name}", replace(pod, **fields))

    def domain(self, name, racks, **spec):
        selector = {"matchExpressions": [{"key": "rack", "operator": "In", "values": racks}]}
        spec = {"nodeSelector": selector, "watermark": {}, **spec}
        self.view.domains.put(name, parse_domain({"metadata": {"name": name}, "spec": spec}))

    def area(self, name):
        return next(
            listed_area for listed_area in AreaFinder(self.view).find() if listed_area.ref.name == name
        )

    def situation(self, name, **more):
        areas, area = AreaFinder(self.view).find(), self.area(name)
        by_node = {
            node.name: [area for area in areas if node.name in area.nodes]
            for node in self.view.nodes.values()
        }
        return Situation(view=self.view, now_s=NOW_S, areas=by_node, congested=area.nodes, **more), area

    def victims(self, name="hot", **more):
        situation, area = self.situation(name, **more)
        relief = plan_relief(situation, area, utilisation(self.view, area, NOW_S))
        assert bool(relief.victims) != bool(relief.obstacles)
        return [victim.pod.name for victim in relief.victims]

    def choose(self, name="hot", **more):
        """Return each candidate's name and target node, in order."""
        listed_candidates = list(candidates(*self.situation(name, **more), Direction.TX))
        assert all(bool(candidate.obstacle) != bool(candidate.target) for candidate in listed_candidates)
        return [
            (candidate.pod.name, candidate.target and candidate.target.node)
            for candidate in listed_candidates
        ]
