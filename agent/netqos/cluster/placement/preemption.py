"""Keep a new pod behind a scheduling gate while the scheduler could preempt pods for it needlessly.

The scheduler assumes that a victim frees its requests. That is wrong where a limit has changed since its pod was
created, and where claims exceed a capacity, because an offer never falls under the requests. Neither requests nor a
pod's preemption policy can be changed, so the only remedy is to keep the pod from the scheduler. Any tenant
can change a limit, so the gate holds only where the victims would differ, and only for `MAX_GATED_S`.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Hashable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from http import HTTPStatus

import structlog

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.keys import GROUP
from netqos.cluster.model.placement import Mode
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.model.resources import PODS
from netqos.cluster.placement.room import Rooms, counted_mbps, has_resources
from netqos.cluster.state.context import Context
from netqos.cluster.state.skipping import skipping
from netqos.cluster.state.view import View
from netqos.model.levels import Direction

GATE = f"{GROUP}/preemption"
MAX_GATED_S = 180

_PERIOD_S = 300.0
_RETRY_S = 2.0
_GAP_S = 1.0

_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Budget:
    """The Mbit/s that a pod lacks under one capacity, and those that each candidate for preemption would free."""

    lacking: int
    freed: Sequence[int]


def _victims(budgets: Sequence[_Budget]) -> list[int] | None:
    """Return the indexes of the victims, or None if all candidates together free too little.

    The scheduler removes all candidates, and then puts back each one, in order, beside which the pod still fits.
    """
    spare = [sum(budget.freed) - budget.lacking for budget in budgets]
    if min(spare) < 0:
        return None
    victims = []
    for index, freed in enumerate(zip(*(budget.freed for budget in budgets), strict=True)):
        left = [before - mbps for before, mbps in zip(spare, freed, strict=True)]
        if min(left) < 0:
            victims.append(index)
        else:
            spare = left
    return victims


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
        if self._view.placement.mode is Mode.OFF:
            return None
        return next(filter(None, (self._risk_on(node, pod) for node in self._nodes(pod))), None)

    def fits(self, pod: Pod, waiting: Collection[Pod]) -> bool:
        """Return whether a node has room for a pod without preemption, even if the waiting pods go there first."""
        for node in self._nodes(pod):
            free = {direction: max(0, min(self._free(node, direction))) for direction in Direction}
            if _within([pod], free) and has_resources(self._view, pod, node):
                ahead = [
                    waiting_pod
                    for waiting_pod in waiting
                    if waiting_pod.priority >= pod.priority
                    and _within([waiting_pod], free)
                    and _admits(node, waiting_pod)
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
        free = {direction: self._free(node, direction) for direction in Direction if need[direction]}
        short = {direction: pair for direction, pair in free.items() if need[direction] > min(pair)}
        if not short:
            return None
        lower = (
            other_pod
            for other_pod in self._view.pods_by_node.get(node.name)
            if other_pod.priority < pod.priority
            and any(other_pod.requested_mbps[direction] for direction in short)
        )
        # The scheduler spares the higher priority first, then the older pod.
        candidates = sorted(lower, key=lambda other_pod: (-other_pod.priority, other_pod.created_s))
        if not any(
            offered != room or self._cause(node, direction, candidates)
            for direction, (offered, room) in short.items()
        ):
            return None  # the usual case, which every full node would otherwise pay three searches for
        requests = {
            direction: [candidate.requested_mbps[direction] for candidate in candidates]
            for direction in short
        }
        # It may see the offer that the node has, or the one that the node is about to get.
        choices = [
            _victims(
                [
                    _Budget(need[direction] - max(0, pair[index]), requests[direction])
                    for direction, pair in short.items()
                ]
            )
            for index in (0, 1)
        ]
        if not any(choices):
            return None
        right = _victims(
            [
                budget
                for direction in short
                for budget in self._budgets(node, direction, need[direction], candidates)
            ]
        )
        if all(not chosen or chosen == right for chosen in choices):
            return None
        causes = (self._cause(node, direction, candidates) for direction in short)
        return next(filter(None, causes), f"the offer of node {node.name} is about to change")

    def _budgets(
        self, node: Node, direction: Direction, need: int, candidates: Sequence[Pod]
    ) -> list[_Budget]:
        """Return the true budgets of the node itself and of its domains."""
        rooms = self._rooms
        total_bps = self._view.total_bps(node)
        taken = [rooms.taken_by(candidate, direction, total_bps) for candidate in candidates]
        claimed = [counted_mbps(candidate.claim, direction, total_bps) for candidate in candidates]
        return [
            _Budget(need - rooms.own_room(node, direction), taken),
            _Budget(need - rooms.shared_room(node, direction), claimed),
        ]

    def _cause(self, node: Node, direction: Direction, candidates: Sequence[Pod]) -> str | None:
        if self._rooms.room(node, direction) < 0:
            return (
                f"{direction.pod_word} claims exceed the capacity of node {node.name} or of one of its "
                "NetworkDomains (raise the capacity, or remove pods)"
            )
        total_bps = self._view.total_bps(node)
        for candidate in candidates:
            if candidate.requested_mbps[direction] not in {
                0,
                counted_mbps(candidate.claim, direction, total_bps),
            }:
                return (
                    f"pod {candidate.namespace}/{candidate.name} on node {node.name} "
                    f"requests {candidate.requested_mbps[direction]} "
                    f"Mbit/s of {direction.pod_word}, which differs from its claim (recreate that pod, or make room)"
                )
        return None


def _admits(node: Node, pod: Pod) -> bool:
    return not node.is_unschedulable and pod.constraints.admits(node.name, node.labels, node.taints)


def _within(pods: Collection[Pod], free_mbps: dict[Direction, int]) -> bool:
    return all(
        sum(pod.requested_mbps[direction] for pod in pods) <= free_mbps[direction] for direction in Direction
    )


def releasable(context: Context, preemptions: Preemptions, now_s: float) -> list[Pod]:
    """Return the gated pods that are safe to schedule or have waited long enough, most important first."""
    unbound = context.view.unbound_pods()
    gated = sorted(
        (pod for pod in unbound if GATE in pod.gates), key=lambda pod: (-pod.priority, pod.created_s)
    )
    waiting = [pod for pod in unbound if not pod.gates]
    released = []
    risks: dict[Hashable, str | None] = {}
    deferred: set[Hashable] = set()
    minutes = f"{MAX_GATED_S // 60} minutes"
    for pod in gated:
        is_kept = False
        with skipping(context, pod.ref, "scheduling gates"):  # a pod that cannot be judged is released
            # Each judgement visits all nodes, so the replicas of a workload share one.
            shape = (pod.priority, pod.may_preempt, pod.constraints, frozenset(pod.requests.items()))
            if shape not in risks:
                risks[shape] = preemptions.risk(pod) if context.options.is_enforcing else None
            if risks[shape] is not None and (shape in deferred or not preemptions.fits(pod, waiting)):
                deferred.add(shape)
                why = f"preemption could remove pods needlessly: {risks[shape]}"
                if is_kept := now_s - pod.created_s < MAX_GATED_S:
                    event = "PreemptionDeferred", f"the pod waits for up to {minutes}, because {why}"
                else:
                    event = (
                        "PreemptionAllowed",
                        f"the pod has waited {minutes} and is released, although {why}",
                    )
                context.events.emit(pod.ref, *event, is_warning=True)
        if not is_kept:
            waiting.append(pod)
            released.append(pod)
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


async def _release(context: Context, pod: Pod) -> None:
    try:
        await remove_gate(context.home, pod.namespace, pod.name, pod.uid)
    except ApiError as problem:
        _log.warning("gate-removal-failed", pod=f"{pod.namespace}/{pod.name}", error=str(problem))


async def run(context: Context) -> None:
    """Check the gated pods after each change, at most once a second."""
    view = context.view
    stores = view.room_stores()
    with ExitStack() as stack:
        preemptions = Preemptions(view, stack)
        changed = stack.enter_context(Trigger(*stores))
        while True:
            is_done = all(store.is_synced for store in stores) and view.pods.is_fresh
            if is_done:
                for pod in releasable(context, preemptions, time.time()):
                    await _release(context, pod)
                # A removal may have failed, and no change announces the end of a pod's wait.
                is_done = not any(GATE in pod.gates for pod in view.unbound_pods())
            await changed.wait(max_s=_PERIOD_S if is_done else _RETRY_S, min_s=_GAP_S)
