"""A small model of cluster-autoscaler 1.36 around the controller's real offers and expander, with a virtual clock.

It follows the autoscaler's source in three behaviours:

- a group's template is a copy of one of its ready nodes without the pods, and outlives the last node in a cache
  (`processors/nodeinfosprovider`);
- scale-down fits a node's pods into each other node's allocatable separately (`simulator`);
- after the expander has answered, the count is cut by the CapacityQuotas that are `Valid`, split over similar groups,
  and cut again (`core/scaleup/orchestrator`, `processors/nodegroupset`, `resourcequotas/capacityquota`).

Each node group is one rack, and each node has 1G and 4 CPUs.
"""

from __future__ import annotations

import itertools
import math
from contextlib import ExitStack
from dataclasses import replace

from netqos.cluster.expander.plan import plan
from netqos.cluster.expander.scale_ups import FIELD, Census, expected
from netqos.cluster.expander.wire import decode_request
from netqos.cluster.model.claims import Claim
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.model.placement import Placement
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.placement.room import MBIT, Rooms
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection
from netqos.settings.values import Settings
from testbed.cluster.autoscaler import encode_request, field

NODE_MBPS, NODE_CPUS = 1000, 4
_SCAN_S, _JOIN_S, _READY_S = 10, 60, 30


def _entry(number, key, value):
    return field(number, field(1, key.encode()) + field(2, value.encode()))


def _fits(pod, beside, offer_mbps):
    pods = [pod, *beside]
    has_bandwidth = (
        not pod.requested_mbps.tx or sum(placed_pod.requested_mbps.tx for placed_pod in pods) <= offer_mbps
    )
    return has_bandwidth and sum(placed_pod.requests["cpu"] for placed_pod in pods) <= NODE_CPUS


def _place(pod, bins):
    """Add a pod to the first of the (offer, pods) in which it fits, and return whether there is one."""
    fitting_bin = next((pods for offer, pods in bins if _fits(pod, pods, offer)), None)
    if fitting_bin is not None:
        fitting_bin.append(pod)
    return fitting_bin is not None


class Cluster:
    def __init__(self, mode, *, expander=False, balance=False, quotas=False, cache_s=math.inf, most=1000):
        """The keywords stand for the autoscaler's flags; `most` is --max-nodes-per-scaleup."""
        self.view, self.now_s = View(Settings()), 1_000_000.0
        self.view.set_placement(Placement(mode=mode, reason=""))
        self.expander, self.balance, self.quotas, self.cache_s, self.most = (
            expander,
            balance,
            quotas,
            cache_s,
            most,
        )
        self.view.pods.version = "1"
        self.drops = []
        self._rooms = Rooms(self.view)
        self._rooms.follow(ExitStack())
        self._numbers = itertools.count()
        self._cache = {}
        self._launched = []

    def rack(self, name, *, nodes, **spec):
        spec = {"nodeSelector": {"matchLabels": {"rack": name}}, **spec}
        self.view.domains.put(name, parse_domain({"metadata": {"name": name}, "spec": spec}))
        return [self._add_node(name, created_s=0) for _ in range(nodes)]

    def pod(self, mbps, *, node="", requested=None, cpus=1):
        name = f"pod-{next(self._numbers)}"
        pod = Pod(
            uid=name,
            name=name,
            namespace="",
            node=node,
            claim=Claim(limit_bps=PerDirection(tx=mbps * MBIT, rx=0)),
            requested_mbps=PerDirection(tx=mbps if requested is None else requested, rx=0),
            requests={"cpu": cpus},
        )
        self.view.pods.put(name, pod)
        return name

    def nodes(self, rack):
        return [node for node in self.view.nodes.values() if node.labels["rack"] == rack]

    @property
    def sizes(self):
        return {domain.name: len(self.nodes(domain.name)) for domain in self.view.domains.values()}

    @property
    def pending(self):
        return list(self.view.unbound_pods())

    def run(self, seconds):
        for _ in range(seconds // _SCAN_S):
            self.now_s += _SCAN_S
            self._provision()
            self._schedule()
            self._scale_up()

    def scale_down(self, name):
        """Remove a node if its pods seem to fit elsewhere, and return whether it was removed."""
        pods = list(self.view.pods_by_node.get(name))
        others = [node for node in self.view.nodes.values() if node.name != name]
        bins = [(self._offer(node), list(self.view.pods_by_node.get(node.name))) for node in others]
        if not all(_place(pod, bins) for pod in pods):
            return False
        self.view.nodes.put(name, None)
        for pod in pods:
            self.view.pods.put(pod.name, replace(pod, node=""))
        return True

    def _add_node(self, rack, **fields):
        name = f"{rack}-{next(self._numbers)}"
        node = Node(uid=name, name=name, labels={"rack": rack}, annotated_bps=NODE_MBPS * MBIT, **fields)
        self.view.nodes.put(name, node)
        return name

    def _offer(self, node):
        return self._rooms.offer(node).tx

    def _provision(self):
        while self._launched and self._launched[0][0] <= self.now_s:
            self._add_node(self._launched.pop(0)[1], created_s=self.now_s, is_ready=False)
        for node in list(self.view.nodes.values()):
            self.view.nodes.put(node.name, replace(node, is_ready=self.now_s - node.created_s >= _READY_S))
        census = Census(self.view.nodes.values(), Rooms(self.view), self.now_s)
        for domain in list(self.view.domains.values()):  # as the leader does
            kept = {key: domain.status[FIELD][key] for key in expected(domain, census)}
            self.view.domains.put(domain.name, replace(domain, status={FIELD: kept}))

    def _schedule(self):
        for pod in self.pending:
            for node in self.view.nodes.values():
                if node.is_ready and _fits(pod, self.view.pods_by_node.get(node.name), self._offer(node)):
                    self.view.pods.put(pod.name, replace(pod, node=node.name))
                    break

    def _template(self, rack):
        if ready := [node for node in self.nodes(rack) if node.is_ready]:
            self._cache[rack] = (self._offer(ready[0]), self.now_s)
        offer, added_s = self._cache.get(rack, (NODE_MBPS, self.now_s))
        return offer if self.now_s - added_s <= self.cache_s else NODE_MBPS  # the cloud provider's template

    def _upcoming(self, rack):
        return sum(launched_rack == rack for _, launched_rack in self._launched) + sum(
            not node.is_ready for node in self.nodes(rack)
        )

    def _target(self, rack):
        return self._upcoming(rack) + sum(node.is_ready for node in self.nodes(rack))

    def _headroom(self, rack):
        limit = self.view.domains.get(rack).spec.max_nodes
        return limit - self._target(rack) if self.quotas and limit is not None else math.inf

    def _estimate(self, pods, offer):
        bins = []
        for pod in pods:
            if not _place(pod, bins) and len(bins) < self.most and _fits(pod, [], offer):
                bins.append((offer, [pod]))
        return len(bins), [pod for _, placed in bins for pod in placed]

    def _scale_up(self):
        templates = {rack: self._template(rack) for rack in self.sizes}
        upcoming = [(offer, []) for rack, offer in templates.items() for _ in range(self._upcoming(rack))]
        pods = [pod for pod in self.pending if not _place(pod, upcoming)]
        estimates = {rack: self._estimate(pods, offer) for rack, offer in templates.items()}
        options = {
            rack: estimate for rack, estimate in estimates.items() if estimate[0] and self._headroom(rack) > 0
        }
        kept = self._ask(options) if self.expander and options else list(options)
        if not kept:
            return
        best = kept[0]
        similar = [
            other_rack
            for other_rack in options
            if self.balance and other_rack != best and templates[other_rack] == templates[best]
        ]
        added = dict.fromkeys([best, *similar], 0)
        for _ in range(min(options[best][0], self._headroom(best))):
            added[min(added, key=lambda rack: self._target(rack) + added[rack])] += 1
        for rack, count in added.items():
            self._launched += [(self.now_s + _JOIN_S, rack)] * min(count, self._headroom(rack))

    def _ask(self, options):
        def encoded(pod):
            limit = _entry(12, "koordinator.sh/egress-bandwidth", str(pod.claim.limit_bps.tx))
            return field(1, field(1, pod.name.encode()) + field(5, pod.uid.encode()) + field(6, b"1") + limit)

        request = encode_request(
            [(rack, count, list(map(encoded, pods))) for rack, (count, pods) in options.items()],
            {rack: field(1, _entry(11, "rack", rack)) for rack in options},
        )
        domains = list(self.view.domains.values())
        quotas = {f"netqos-{listed_domain.name}": self._quota(listed_domain) for listed_domain in domains}
        answer = plan(decode_request(request, Settings()), self.view, domains, quotas, now_s=self.now_s)
        for name, entries in answer.entries.items():
            domain = self.view.domains.get(name)
            merged = {key: entry for key, entry in (domain.status[FIELD] | entries).items() if entry}
            self.view.domains.put(name, replace(domain, status={FIELD: merged}))
        self.drops += answer.drops
        return [option.group for option in answer.kept]

    def _quota(self, domain):
        limits = {"resources": {"nodes": domain.spec.max_nodes}}
        conditions = [{"type": "Valid", "status": "True"}] if self.quotas else []
        spec = {"selector": {"matchLabels": {"rack": domain.name}}, "limits": limits}
        return {"spec": spec, "status": {"conditions": conditions}}
