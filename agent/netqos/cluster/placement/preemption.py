"""Keep a new pod behind a scheduling gate while the scheduler could preempt pods for it needlessly.

The scheduler assumes that a victim frees its requests. That is wrong where a limit has changed since its pod was
created, and where claims exceed a capacity, because an offer never falls under the requests. Neither requests nor a
pod's preemption policy can be changed, so the only remedy is to keep the pod from the scheduler.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator
from contextlib import ExitStack
from http import HTTPStatus

import structlog

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.keys import GROUP
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.model.resources import PODS
from netqos.cluster.placement.room import Rooms, counted_mbps, has_resources
from netqos.cluster.state.context import Context
from netqos.cluster.state.view import View
from netqos.model.levels import Direction

GATE = f"{GROUP}/preemption"

_PERIOD_S = 300.0
_RETRY_S = 2.0
_GAP_S = 1.0

_log = structlog.get_logger()


class Preemptions:
    """Judges what the scheduler could preempt for a pod."""

    def __init__(self, view: View, stack: ExitStack) -> None:
        """Follow the view until `stack` closes."""
        self._view = view
        self._rooms = Rooms(view)
        self._rooms.follow(stack)

    def risk(self, pod: Pod) -> str | None:
        """Describe a node where a pod could take needless victims, or return None if there is no such node."""
        if not pod.may_preempt or not self._view.has_requester_below(pod.priority):
            return None
        return next(filter(None, (self._risk_on(node, pod) for node in self._nodes(pod))), None)

    def fits(self, pod: Pod, waiting: Collection[Pod]) -> bool:
        """Tell whether a node has room for a pod without preemption, even if the waiting pods go there first."""
        for node in self._nodes(pod):
            free = {each: max(0, min(self._free(node, each))) for each in Direction}
            if _within([pod], free) and has_resources(self._view, pod, node):
                ahead = [
                    one
                    for one in waiting
                    if one.priority >= pod.priority and _within([one], free) and _admits(node, one)
                ]
                if _within([pod, *ahead], free):
                    return True
        return False

    def _nodes(self, pod: Pod) -> Iterator[Node]:
        return (node for node in self._view.nodes.values() if _admits(node, pod))

    def _free(self, node: Node, direction: Direction) -> tuple[int, int]:
        """Return a node's free Mbit/s as the scheduler sees them, and as they are."""
        offered = (node.allocatable_mbps[direction] or 0) - self._rooms.requested(node)[direction]
        return offered, self._rooms.room(node, direction)

    def _risk_on(self, node: Node, pod: Pod) -> str | None:
        need = pod.requested_mbps
        free = {each: self._free(node, each) for each in Direction if need[each]}
        short = {each: pair for each, pair in free.items() if need[each] > min(pair)}
        if not short:
            return None
        candidates = [
            one
            for one in self._view.pods_by_node.get(node.name)
            if one.priority < pod.priority and any(one.requested_mbps[each] for each in short)
        ]
        if not candidates or any(
            need[each] > max(pair) + sum(one.requested_mbps[each] for one in candidates)
            for each, pair in short.items()
        ):
            return None  # The scheduler sees that preemption would not help.
        total_bps = self._view.total_bps(node)
        if all(
            room + counted_mbps(one.claim, each, total_bps) >= need[each] > room
            and offered + one.requested_mbps[each] >= need[each]
            for each, (offered, room) in short.items()
            for one in candidates
        ):
            return None  # Whichever pod the scheduler takes, one victim is needed and enough.
        for each, (offered, room) in short.items():
            if room < 0:
                return (
                    f"{each.pod_word} claims exceed the capacity of node {node.name} or of one of its "
                    "NetworkDomains (raise the capacity, or remove pods)"
                )
            for one in candidates:
                if one.requested_mbps[each] not in {0, counted_mbps(one.claim, each, total_bps)}:
                    return (
                        f"pod {one.namespace}/{one.name} on node {node.name} requests {one.requested_mbps[each]} "
                        f"Mbit/s of {each.pod_word}, which differs from its claim (recreate that pod, or make room)"
                    )
            if offered != room:
                return f"the offer of node {node.name} is about to change"
        return None


def _admits(node: Node, pod: Pod) -> bool:
    return not node.is_unschedulable and pod.constraints.admits(node.name, node.labels, node.taints)


def _within(pods: Collection[Pod], free_mbps: dict[Direction, int]) -> bool:
    return all(sum(pod.requested_mbps[each] for pod in pods) <= free_mbps[each] for each in Direction)


def _releasable(context: Context, preemptions: Preemptions) -> list[Pod]:
    """Return the gated pods that are safe to schedule, most important first. Write an Event for the others."""
    unbound = context.view.unbound_pods()
    gated = sorted(
        (pod for pod in unbound if GATE in pod.gates), key=lambda pod: (-pod.priority, pod.created_s)
    )
    waiting = [pod for pod in unbound if not pod.gates]
    released = []
    risks: dict[Hashable, str | None] = {}
    deferred: set[Hashable] = set()
    for pod in gated:
        # Each judgement visits all nodes, so the replicas of a workload share one.
        shape = (pod.priority, pod.may_preempt, pod.constraints, frozenset(pod.requests.items()))
        if shape not in risks:
            risks[shape] = preemptions.risk(pod) if context.options.is_enforcing else None
        risk = risks[shape]
        if risk is None or (shape not in deferred and preemptions.fits(pod, waiting)):
            waiting.append(pod)
            released.append(pod)
        else:
            deferred.add(shape)
            message = f"the pod waits for bandwidth, because preemption could remove pods needlessly: {risk}"
            context.events.emit(pod.ref, "PreemptionDeferred", message, is_warning=True)
    return released


async def remove_gate(client: Client, namespace: str, name: str, uid: str) -> None:
    """Remove the gate from a pod, if the pod exists, and keep its other gates. Raises `ApiError`."""
    body = {"metadata": {"uid": uid}, "spec": {"schedulingGates": [{"name": GATE, "$patch": "delete"}]}}
    kind = "application/strategic-merge-patch+json"
    try:
        await client.request("PATCH", PODS.path(name, namespace), body=body, content_type=kind)
    except ApiError as problem:
        if problem.code != HTTPStatus.NOT_FOUND:
            raise


async def _release(context: Context, pod: Pod) -> bool:
    """Remove a pod's gate, and return whether that worked."""
    try:
        await remove_gate(context.home, pod.namespace, pod.name, pod.uid)
    except ApiError as problem:
        _log.warning("gate-removal-failed", pod=f"{pod.namespace}/{pod.name}", error=str(problem))
        return False
    return True


async def run(context: Context) -> None:
    """Check the gated pods after each change, at most once a second."""
    view = context.view
    stores = (view.pods, view.nodes, view.domains, view.policies, view.loads)
    with ExitStack() as stack:
        preemptions, changed = Preemptions(view, stack), stack.enter_context(Trigger(*stores))
        while True:
            is_done = all(store.is_synced for store in stores) and view.pods.is_fresh
            if is_done:
                results = [await _release(context, pod) for pod in _releasable(context, preemptions)]
                is_done = all(results)
            await changed.wait(max_s=_PERIOD_S if is_done else _RETRY_S, min_s=_GAP_S)
