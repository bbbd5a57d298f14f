"""The leader's loop that publishes each node's offer as extended resources, and keeps the startup taint.

An offer is never less than the requests of the node's pods: a restarting kubelet would fail them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from contextlib import ExitStack
from http import HTTPStatus

import structlog

from netqos.cluster.api.client import ApiError
from netqos.cluster.api.store import Trigger
from netqos.cluster.ledgers.ledger import version_number
from netqos.cluster.model.claims import NOTHING
from netqos.cluster.model.documents import Json, text
from netqos.cluster.model.keys import MBPS, STARTUP_TAINT
from netqos.cluster.model.placement import Mode
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.model.resources import NODES
from netqos.cluster.placement import preemption
from netqos.cluster.placement.node_warnings import NodeWarnings
from netqos.cluster.placement.room import Rooms
from netqos.cluster.state.context import Context
from netqos.cluster.state.skipping import skipping
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, PerDirection

REPORT_WAIT_S = 300.0
"""How long a new node without a total takes no claims, where agents publish totals."""

_AWAITING_REPORT = (
    "the node takes no pod that requests bandwidth until its agent reports a total, "
    f"or until the node is {REPORT_WAIT_S / 60:g} minutes old"
)

_UNLABELLED_TAINTS = {
    "node.cloudprovider.kubernetes.io/uninitialized": "the cloud controller",
    "karpenter.sh/unregistered": "Karpenter",
    "node.cluster.x-k8s.io/uninitialized": "Cluster API",
}
"""Each of these programs lifts its taint when it adds the labels that select a node's pool, policy and domains."""

_PERIOD_S = 300.0
_RETRY_S = 2.0
_GAP_S = 1.0
_URGENT_GAP_S = 0.1
_DEFER_S = 10.0
"""How long an offer may promise more than its domain has left. Each pod would otherwise rewrite all its nodes."""
_ECHO_S = 5.0
"""How long to wait for the watch to show a write. After a restore of etcd it never does, since versions go back."""
_PARALLEL_WRITES = 8

_log = structlog.get_logger()


class Offers:
    """Keeps the nodes' offers equal to those computed from the view."""

    def __init__(self, context: Context, stack: ExitStack) -> None:
        """Follow the view until `stack` closes."""
        self._context = context
        self._view = view = context.view
        self._stores = view.room_stores()
        self._rooms = Rooms(view)
        self._rooms.follow(stack)
        self._changed = stack.enter_context(Trigger(*self._stores))
        self._urgent = Trigger()
        self._touched: set[str] = set()
        self._writing: set[str] = set()
        self._written: dict[str, tuple[int, float]] = {}
        self._warnings = NodeWarnings(context, self._rooms)
        self._waiting: set[PerDirection[int]] = set()
        self._outdated_s: dict[str, float] = {}
        stack.callback(view.nodes.subscribe(self._node_changed))
        stack.callback(view.pods.subscribe(self._pod_changed))

    async def keep(self) -> None:
        """Check all nodes after each change, at most once a second."""
        while True:
            is_done = all(store.is_synced for store in self._stores)
            if is_done:
                is_done = not self.report_nodes()  # no change announces the end of a node's wait
                is_done &= await self._publish(self.due(time.monotonic())) and not self._outdated_s
            max_s = min(_PERIOD_S if is_done else _RETRY_S, self._rooms.valid_for_s())
            await self._changed.wait(max_s=max_s, min_s=_GAP_S)

    def report_nodes(self) -> bool:
        """Write the nodes' Events. Return whether a new node still waits for its total."""
        settled = []
        is_awaiting = False
        for node in self._view.nodes.values():
            if taint := self._unlabelled_taint(node):
                message = (
                    f"the node takes no pod that requests bandwidth until {_UNLABELLED_TAINTS[taint]} has "
                    f"initialized it and lifted the taint {taint}"
                )
                self._context.events.emit(node.ref, "AwaitingReport", message)
                is_awaiting |= _is_new(node)
            elif self.awaits_report(node):
                self._context.events.emit(node.ref, "AwaitingReport", _AWAITING_REPORT)
                is_awaiting = True
            else:
                settled.append(node)
        self._warnings.report(settled)
        return is_awaiting

    async def rescue(self) -> None:
        """Repair an offer that is below its node's requests at once, as after a kubelet has zeroed it."""
        while True:
            await self._urgent.wait(max_s=_PERIOD_S, min_s=_URGENT_GAP_S)
            names = self._touched
            self._touched = set()
            if all(store.is_synced for store in self._stores):
                nodes = filter(None, map(self._view.nodes.get, names))
                await self._publish(node for node in nodes if self._is_short(node))

    def desired(self, node: Node) -> PerDirection[int] | None:
        """Return the offer that a node should have, or None to leave it without one."""
        if self._is_starting(node):
            return self._rooms.requested(node)
        if self._view.placement.mode is Mode.OFF and node.capacity_mbps == NO_LIMITS:
            # Only pods from before the mode was off can need an offer.
            is_needed = self._waiting or self._rooms.requested(node) != NOTHING
            return self._rooms.offer(node) if is_needed else None
        return self._rooms.offer(node)

    def awaits_report(self, node: Node) -> bool:
        """Return whether a node is new, and its agent is still expected to publish the total that it lacks.

        A pool's total does not end the wait, because the agent may follow a NodeSLO's lower one.
        """
        return (
            self._context.settings.kubernetes.publish_load
            and _is_new(node)
            and self._is_placing()
            and self._view.loads.get(node.name) is None
            and not all(self._view.stated_bps(node)[direction] for direction in Direction)
        )

    def _unlabelled_taint(self, node: Node) -> str | None:
        """Return the key of a taint which says that the node's labels are still missing."""
        keys = (taint.key for taint in node.taints if taint.key in _UNLABELLED_TAINTS)
        return next(keys, None) if self._is_placing() else None

    def _is_starting(self, node: Node) -> bool:
        """Return whether a node offers nothing, because its total is not known yet."""
        return self._unlabelled_taint(node) is not None or self.awaits_report(node)

    def _needs_startup_taint(self, node: Node) -> bool:
        """Keep the taint only on a new node, because it may be what keeps the cloud controller itself from starting."""
        return _is_new(node) and self._is_starting(node)

    def _is_placing(self) -> bool:
        return self._context.options.is_enforcing and self._view.placement.mode is not Mode.OFF

    def due(self, now_s: float) -> list[Node]:
        """Return the nodes to write now."""
        self._waiting = {pod.requested_mbps for pod in self._view.unbound_pods()} - {NOTHING}
        nodes = [
            node
            for node in self._view.nodes.values()
            if _has_startup_taint(node) != self._needs_startup_taint(node) or not self._is_published(node)
        ]
        since_s = {node.name: self._outdated_s.get(node.name, now_s) for node in nodes}
        self._outdated_s = {
            node.name: since_s[node.name]
            for node in nodes
            if now_s - since_s[node.name] < _DEFER_S and self._can_wait(node)
        }
        return [node for node in nodes if node.name not in self._outdated_s]

    def _can_wait(self, node: Node) -> bool:
        """Return whether an offer is too high only for the node's domains, and by too little to attract a waiting pod.

        The binding guard protects the domains meanwhile. Nothing but the offer protects the node itself.
        """
        if _has_startup_taint(node) or self._is_starting(node) or node.capacity_mbps != node.allocatable_mbps:
            return False
        requested = self._rooms.requested(node)
        offer = self._rooms.offer(node)
        for direction in Direction:
            published = node.allocatable_mbps[direction]
            if published is None:
                return False
            room = offer[direction] - requested[direction]
            promised = published - requested[direction]
            if not room <= promised <= max(0, self._rooms.own_room(node, direction)):
                return False
            if any(room < request[direction] <= promised for request in self._waiting):
                return False
        return True

    def _is_published(self, node: Node) -> bool:
        offer = self.desired(node)
        return offer is None or node.capacity_mbps == node.allocatable_mbps == offer

    def _is_short(self, node: Node) -> bool:
        requested = self._rooms.requested(node)
        return any((node.allocatable_mbps[direction] or 0) < requested[direction] for direction in Direction)

    async def _publish(self, nodes: Iterable[Node]) -> bool:
        """Update nodes, a few at a time. Return whether all are now as desired."""
        names = iter([node.name for node in nodes])

        async def work() -> bool:
            results = [await self._update(name) for name in names]
            return all(results)

        return all(await asyncio.gather(*(work() for _ in range(_PARALLEL_WRITES))))

    async def _update(self, name: str) -> bool:
        """Write one node from the view as it is now, unless the view lacks the last write."""
        node = self._view.nodes.get(name)
        if node is None:
            return True
        version, until_s = self._written.get(name, (0, 0.0))
        if name in self._writing or (version_number(node.version) < version and time.monotonic() < until_s):
            return False
        self._writing.add(name)
        is_done = True  # a skipped node waits for its next change
        try:
            with skipping(self._context, node.ref, "offers"):
                is_done = await self._write(node)
        finally:
            self._writing.discard(name)
        return is_done

    async def _write(self, node: Node) -> bool:
        offer = self.desired(node)
        needs_taint = self._needs_startup_taint(node)
        try:
            if offer is not None and not self._is_published(node):
                if not self._view.pods.is_fresh and not self._is_short(node):
                    return False  # The node may have pods that the view lacks.
                await self._patch(node, offer)
            if needs_taint != _has_startup_taint(node):
                await self._change_taints(
                    node, _taint_addition(node) if needs_taint else _taint_removal(node)
                )
        except ApiError as problem:
            if problem.code != HTTPStatus.NOT_FOUND:
                _log.warning("offer-failed", node=node.name, error=str(problem))
            return False
        return True

    async def _patch(self, node: Node, offer: PerDirection[int]) -> None:
        amounts = {MBPS[direction]: str(offer[direction]) for direction in Direction}
        body = {"status": {"capacity": amounts, "allocatable": amounts}}
        self._note(node, await self._context.home.patch(NODES.path(node.name, subresource="status"), body))

    async def _change_taints(self, node: Node, operations: list[Json]) -> None:
        self._note(node, await self._context.home.json_patch(NODES.path(node.name), operations))

    def _note(self, node: Node, written: Json) -> None:
        version = version_number(text(written, "metadata", "resourceVersion"))
        self._written[node.name] = (version, time.monotonic() + _ECHO_S)

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        if new is not None:
            self._touch(new.name)
        elif old is not None:
            self._written.pop(old.name, None)

    def _pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        if new is not None and new.node and (old is None or not old.node):
            self._touch(new.node)

    def _touch(self, name: str) -> None:
        self._touched.add(name)
        self._urgent.set()


def _is_new(node: Node) -> bool:
    return abs(time.time() - node.created_s) < REPORT_WAIT_S  # the API server's clock may be ahead


def _has_startup_taint(node: Node) -> bool:
    return any(taint.key == STARTUP_TAINT for taint in node.taints)


def _taint_addition(node: Node) -> list[Json]:
    """Build the JSON patch that marks a node as starting. The autoscaler reads only the key, so no pod is kept off."""
    taint = {"key": STARTUP_TAINT, "effect": "PreferNoSchedule"}
    if node.taints:
        return [{"op": "add", "path": "/spec/taints/-", "value": taint}]
    return [
        {"op": "test", "path": "/spec/taints", "value": None},
        {"op": "add", "path": "/spec/taints", "value": [taint]},
    ]


def _taint_removal(node: Node) -> list[Json]:
    return [
        operation
        for index, taint in reversed(list(enumerate(node.taints)))
        if taint.key == STARTUP_TAINT
        for operation in (
            {"op": "test", "path": f"/spec/taints/{index}/key", "value": STARTUP_TAINT},
            {"op": "remove", "path": f"/spec/taints/{index}"},
        )
    ]


async def run(context: Context) -> None:
    """Publish offers, and release the pods that wait for them, for as long as this replica leads."""
    with ExitStack() as stack:
        offers = Offers(context, stack)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(offers.keep(), name="offers")
            tasks.create_task(offers.rescue(), name="urgent offers")
            tasks.create_task(preemption.run(context), name="scheduling gates")
