"""Compute the free bandwidth of nodes and domains from the bound pods, in whole Mbit/s as pods request it.

Reservations are left out on purpose. A pod that is being bound must still fit into its node's offer, or the
kubelet would fail it.
"""

from __future__ import annotations

import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass

from netqos.cluster.ledgers.ledger import Amounts
from netqos.cluster.model.claims import Claim, to_mbps
from netqos.cluster.model.keys import MBPS
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.placement import Mode
from netqos.cluster.model.records import Node, NodeLoad, Pod
from netqos.cluster.model.resources import DAEMON_SETS
from netqos.cluster.state.view import View
from netqos.model.levels import Direction, PerDirection

MBIT = 1_000_000
UNKNOWN_MBPS = 1_000_000_000
"""The offer of a node whose total is unknown: large enough never to keep a pod off it."""
_UNBOUNDED_MBPS = 2**63


@dataclass(frozen=True, slots=True, kw_only=True)
class _Link:
    """One direction of a node, in Mbit/s.

    `taken` is the part of the claims that counts against the node in the placement mode.
    `held` is the free bandwidth that the node's nominees will need, beyond that of their terminating victims. A nominee
    is a pod that preempts others there, or that waits for its volumes.
    """

    claimable: int
    claimed: int
    claimed_bps: int
    """The same claims as a domain and a quota count them: without rounding, and without the overdue pods."""
    taken: int
    requested: int
    held: int


def counted_bps(claim: Claim, direction: Direction, total_bps: PerDirection[int | None]) -> int:
    """Return how much of a claim counts on a node. A pod cannot use more than its node's total."""
    bps = claim.limit_bps[direction]
    return min(bps, total_bps[direction] or bps)


def counted_mbps(claim: Claim, direction: Direction, total_bps: PerDirection[int | None]) -> int:
    """Return `counted_bps` in whole Mbit/s, as pods request it."""
    return to_mbps(counted_bps(claim, direction, total_bps))


def capacity_of(domain: Domain) -> dict[str, int]:
    """Return a domain's capacity in bits per second, for the directions that it bounds."""
    bounds = (
        {direction.pod_word: domain.spec.capacity.of(direction) for direction in Direction}
        if domain.spec
        else {}
    )
    return {word: bps for word, bps in bounds.items() if bps is not None}


def has_resources(view: View, pod: Pod, node: Node) -> bool:
    """Check CPU, memory, the number of pods and extended resources. `Rooms` judges bandwidth."""
    pods = view.pods_by_node.get(node.name)
    used = Counter({"pods": 1000 * len(pods)})
    for other in pods:
        used.update(other.requests)
    return all(
        used[name] + amount <= node.allocatable.get(name, 0)
        for name, amount in {**pod.requests, "pods": 1000}.items()
        if name not in (MBPS.tx, MBPS.rx)
    )


class Rooms:
    """Computes on demand and caches. Use an instance only until the next `await`, unless it follows the view."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._links: dict[str, PerDirection[_Link]] = {}
        self._domains: dict[str, list[str]] = {}
        self._used: dict[str, Amounts] | None = None
        self._held: dict[str, Counter[Direction]] = {}
        self._valid_until_s = math.inf

    def follow(self, stack: ExitStack) -> None:
        """Keep the caches valid until `stack` closes."""
        view = self._view
        stack.callback(view.pods.subscribe(self._pod_changed))
        stack.callback(view.nodes.subscribe(self._node_changed))
        stack.callback(view.loads.subscribe(self._load_changed))
        stack.callback(view.policies.subscribe(lambda _old, _new: self._clear()))
        stack.callback(view.placements.subscribe(lambda _old, _new: self._clear()))
        stack.callback(view.pools.subscribe(lambda _old, _new: self._clear()))
        stack.callback(view.domains.subscribe(self._domain_changed))

    def valid_for_s(self) -> float:
        """Return the seconds until a counted pod becomes overdue, which frees room without any change in the view."""
        return max(0.0, self._valid_until_s - time.time()) if self._used else math.inf

    def offer(self, node: Node) -> PerDirection[int]:
        """Return the Mbit/s that a node offers: the requests of its pods, plus its room."""
        links = self._links_of(node)
        if self._view.placement.mode is Mode.OFF:
            return links.map(lambda link: max(UNKNOWN_MBPS, link.requested))
        return PerDirection(
            tx=links.tx.requested + max(0, self.room(node, Direction.TX)),
            rx=links.rx.requested + max(0, self.room(node, Direction.RX)),
        )

    def requested(self, node: Node) -> PerDirection[int]:
        """Return the Mbit/s that a node's pods request."""
        return self._links_of(node).map(lambda link: link.requested)

    def own_room(self, node: Node, direction: Direction) -> int:
        """Return a node's free Mbit/s, whatever its domains have left; negative if its pods take more than it has."""
        link = self._links_of(node)[direction]
        return link.claimable - link.taken

    def taken_by(self, pod: Pod, direction: Direction, total_bps: PerDirection[int | None]) -> int:
        """Return the Mbit/s that a pod takes from its node's own room.

        The cluster autoscaler expects a new node to offer what an existing one does. In the mode `autoscaled`,
        only the pods that a new node would also run may therefore take more than they request.
        """
        is_on_every_node = pod.is_static or (pod.owner is not None and pod.owner.kind == DAEMON_SETS.kind)
        if self._view.placement.mode is Mode.AUTOSCALED and not is_on_every_node:
            return pod.requested_mbps[direction]
        return counted_mbps(pod.claim, direction, total_bps)

    def is_overfilled(self, node: Node, direction: Direction) -> bool:
        """Return whether the claims on a node exceed what may be claimed there."""
        link = self._links_of(node)[direction]
        return link.claimed > link.claimable

    def is_unknown(self, node: Node) -> bool:
        """Return whether a node's total is unknown in a direction."""
        links = self._links_of(node)
        return UNKNOWN_MBPS in (links.tx.claimable, links.rx.claimable)

    def fits(self, pod: Pod, node_name: str) -> bool:
        """Return whether a replacement of a pod would find room on another node, once the pod has left its own."""
        node = self._view.nodes.get(node_name)
        return node is not None and all(
            to_mbps(pod.claim.limit_bps[direction]) <= max(0, self.room(node, direction, without=pod))
            for direction in Direction
        )

    def domain_room(self, name: str) -> dict[str, int]:
        """Return a domain's free bits per second under `egress` and `ingress`, for the directions that it bounds."""
        domain = self._view.domains.get(name)
        used = self.domain_usage(name)
        return {word: max(0, bps - used[word]) for word, bps in capacity_of(domain).items()} if domain else {}

    def domain_usage(self, name: str) -> Amounts:
        """Return the claims on a domain's nodes in bits per second, and the number of its `nodes`."""
        if time.time() >= self._valid_until_s:
            self._clear()
        if self._used is None:
            self._used = defaultdict(Counter)
            self._held = defaultdict(Counter)
            for node in self._view.nodes.values():
                for domain in self.domain_names(node):
                    links = self._links_of(node)
                    used = self._used[domain]
                    used["egress"] += links.tx.claimed_bps
                    used["ingress"] += links.rx.claimed_bps
                    used["nodes"] += 1
                    if links.tx.held or links.rx.held:
                        self._held[domain].update(
                            {direction: links[direction].held for direction in Direction}
                        )
        return self._used[name]

    def room(self, node: Node, direction: Direction, *, without: Pod | None = None) -> int:
        """Return the Mbit/s that are free on a node and in all its domains; negative if claims exceed a capacity."""
        if self._view.placement.mode is Mode.OFF:
            return UNKNOWN_MBPS
        return min(self.own_room(node, direction), self.shared_room(node, direction, without=without))

    def shared_room(self, node: Node, direction: Direction, *, without: Pod | None = None) -> int:
        """Return the Mbit/s that are free in all of a node's domains; negative if claims exceed a capacity."""
        link = self._links_of(node)[direction]
        room = _UNBOUNDED_MBPS
        left = self._view.nodes.get(without.node) if without else None
        for name in self.domain_names(node):
            domain = self._view.domains.get(name)
            capacity_bps = domain.spec.capacity.of(direction) if domain and domain.spec else None
            if capacity_bps is None:
                continue
            free = (capacity_bps - self.domain_usage(name)[direction.pod_word]) // MBIT
            # The scheduler keeps a nominee's room only on its own node. There the offer must cover it for as long
            # as the guard would admit its binding, or the kubelet would fail it.
            free = max(free - (self._held[name][direction] - link.held), min(free, link.held))
            if without is not None and left is not None and name in self.domain_names(left):
                free += counted_bps(without.claim, direction, self._view.total_bps(left)) // MBIT
            room = min(room, free)
        return room

    def _links_of(self, node: Node) -> PerDirection[_Link]:
        if node.name not in self._links:
            total_bps = self._view.total_bps(node)
            policy = self._view.policy_of(node)
            overcommit = policy.spec.overcommit if policy and policy.spec else 100
            pods = self._view.pods_by_node.get(node.name)
            nominated = self._view.pods_by_nominated_node.get(node.name)
            now_s = time.time()
            live = [pod for pod in pods if not pod.is_overdue(now_s)]
            leaving = [pod for pod in live if pod.is_terminating]
            self._valid_until_s = min([self._valid_until_s, *(pod.deletion_s for pod in leaving)])
            victims = [
                pod for pod in leaving if any(pod.priority < nominee.priority for nominee in nominated)
            ]

            def claims(pods: Iterable[Pod], direction: Direction) -> int:
                return sum(counted_mbps(pod.claim, direction, total_bps) for pod in pods)

            def link(direction: Direction) -> _Link:
                bps = total_bps[direction]
                return _Link(
                    claimable=bps * overcommit // 100 // MBIT if bps else UNKNOWN_MBPS,
                    claimed=claims(pods, direction),
                    claimed_bps=sum(counted_bps(pod.claim, direction, total_bps) for pod in live),
                    taken=sum(self.taken_by(pod, direction, total_bps) for pod in pods),
                    requested=sum(pod.requested_mbps[direction] for pod in pods),
                    held=max(0, claims(nominated, direction) - claims(victims, direction)),
                )

            self._links[node.name] = PerDirection(tx=link(Direction.TX), rx=link(Direction.RX))
        return self._links[node.name]

    def domain_names(self, node: Node) -> list[str]:
        """Return the names of a node's domains."""
        if node.name not in self._domains:
            self._domains[node.name] = [domain.name for domain in self._view.domains_of(node)]
        return self._domains[node.name]

    def _forget(self, node_name: str) -> None:
        self._links.pop(node_name, None)
        self._used = None

    def _clear(self) -> None:
        self._links.clear()
        self._valid_until_s = math.inf
        self._used = None

    def _pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        before, after = (
            (pod.node, pod.nominated_node, pod.claim, pod.requested_mbps, pod.is_terminating, pod.owner)
            if pod
            else None
            for pod in (old, new)
        )
        is_changed = before != after or (old and new and old.deletion_s != new.deletion_s)
        for pod in (old, new) if is_changed else ():
            if pod is not None and (name := pod.node or pod.nominated_node):
                self._forget(name)

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        before, after = (
            (node.uid, node.labels, node.annotated_bps, node.annotation_error) if node else None
            for node in (old, new)
        )
        if before != after and (node := new or old):
            self._forget(node.name)
            self._domains.pop(node.name, None)

    def _load_changed(self, old: NodeLoad | None, new: NodeLoad | None) -> None:
        if report := new or old:
            self._forget(report.name)

    def _domain_changed(self, old: Domain | None, new: Domain | None) -> None:
        if old is None or new is None or old.spec != new.spec:
            self._domains.clear()
            self._used = None
