"""The leader's loop that publishes each node's offer as extended resources, and lifts the startup taint.

An offer is never less than the requests of the node's pods: a restarting kubelet would fail them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Iterable
from contextlib import ExitStack
from http import HTTPStatus

import structlog

from netqos.cluster.api.client import ApiError
from netqos.cluster.api.store import Trigger
from netqos.cluster.ledgers.ledger import version_number
from netqos.cluster.model.documents import text
from netqos.cluster.model.keys import MBPS, STARTUP_TAINT
from netqos.cluster.model.records import Node, Pod
from netqos.cluster.model.resources import NODES
from netqos.cluster.placement import preemption
from netqos.cluster.placement.room import Rooms
from netqos.cluster.state.context import Context
from netqos.kube.nodes import BANDWIDTH_KEY
from netqos.model.levels import Direction, PerDirection

_PERIOD_S = 300.0
_RETRY_S = 2.0
_GAP_S = 1.0
_URGENT_GAP_S = 0.1
_DEFER_S = 10.0
"""How long an offer may promise more than its domain has left. Each pod would otherwise rewrite all its nodes."""
_PARALLEL_WRITES = 8

_log = structlog.get_logger()


class Offers:
    """Keeps the nodes' offers equal to those computed from the view."""

    def __init__(self, context: Context, stack: ExitStack) -> None:
        """Follow the view until `stack` closes."""
        self._context = context
        self._view = view = context.view
        self._stores = (view.pods, view.nodes, view.domains, view.policies, view.loads)
        self._rooms = Rooms(view)
        self._rooms.follow(stack)
        self._changed = stack.enter_context(Trigger(*self._stores))
        self._urgent = Trigger()
        self._touched: set[str] = set()
        self._writing: set[str] = set()
        self._written: dict[str, int] = {}
        self._reported: set[str] = set()
        self._outdated_s: dict[str, float] = {}
        stack.callback(view.nodes.subscribe(self._node_changed))
        stack.callback(view.pods.subscribe(self._pod_changed))

    async def keep(self) -> None:
        """Check all nodes after each change, at most once a second."""
        while True:
            is_done = all(store.is_synced for store in self._stores)
            if is_done:
                self._report_unknown()
                is_done = await self._publish(self.due(time.monotonic())) and not self._outdated_s
            await self._changed.wait(max_s=_PERIOD_S if is_done else _RETRY_S, min_s=_GAP_S)

    async def rescue(self) -> None:
        """Repair an offer that is below its node's requests at once, as after a kubelet has zeroed it."""
        while True:
            await self._urgent.wait(max_s=_PERIOD_S, min_s=_URGENT_GAP_S)
            names, self._touched = self._touched, set()
            if all(store.is_synced for store in self._stores):
                nodes = filter(None, map(self._view.nodes.get, names))
                await self._publish(node for node in nodes if self._is_short(node))

    def due(self, now_s: float) -> list[Node]:
        """Return the nodes to write now."""
        nodes = [
            node for node in self._view.nodes.values() if _is_starting(node) or not self._is_published(node)
        ]
        since_s = {node.name: self._outdated_s.get(node.name, now_s) for node in nodes}
        waiting = {pod.requested_mbps for pod in self._view.unbound_pods()} if nodes else set()
        self._outdated_s = {
            node.name: since_s[node.name]
            for node in nodes
            if now_s - since_s[node.name] < _DEFER_S and self._can_wait(node, waiting)
        }
        return [node for node in nodes if node.name not in self._outdated_s]

    def _can_wait(self, node: Node, waiting: Collection[PerDirection[int]]) -> bool:
        """Tell whether an offer is too high only for the node's domains, and by too little to attract a waiting pod.

        The binding guard protects the domains meanwhile. Nothing but the offer protects the node itself.
        """
        if _is_starting(node) or node.capacity_mbps != node.allocatable_mbps:
            return False
        requested, offer = self._rooms.requested(node), self._rooms.offer(node)
        for each in Direction:
            published = node.allocatable_mbps[each]
            if published is None:
                return False
            room, promised = offer[each] - requested[each], published - requested[each]
            if not room <= promised <= self._rooms.own_room(node, each):
                return False
            if any(room < request[each] <= promised for request in waiting):
                return False
        return True

    def _is_published(self, node: Node) -> bool:
        return node.capacity_mbps == node.allocatable_mbps == self._rooms.offer(node)

    def _is_short(self, node: Node) -> bool:
        requested = self._rooms.requested(node)
        return any((node.allocatable_mbps[each] or 0) < requested[each] for each in Direction)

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
        if name in self._writing or version_number(node.version) < self._written.get(name, 0):
            return False
        self._writing.add(name)
        try:
            if not self._is_published(node):
                if not self._view.pods.is_fresh and not self._is_short(node):
                    return False  # The node may have pods that the view lacks.
                await self._patch(node)
            await self._lift_taint(node)
        except ApiError as problem:
            if problem.code != HTTPStatus.NOT_FOUND:
                _log.warning("offer-failed", node=name, error=str(problem))
            return False
        finally:
            self._writing.discard(name)
        return True

    async def _patch(self, node: Node) -> None:
        offer = self._rooms.offer(node)
        amounts = {MBPS[direction]: str(offer[direction]) for direction in Direction}
        body = {"status": {"capacity": amounts, "allocatable": amounts}}
        written = await self._context.home.patch(NODES.path(node.name, subresource="status"), body)
        self._written[node.name] = version_number(text(written, "metadata", "resourceVersion"))

    async def _lift_taint(self, node: Node) -> None:
        operations = [
            operation
            for index, taint in reversed(list(enumerate(node.taints)))
            if taint.key == STARTUP_TAINT
            for operation in (
                {"op": "test", "path": f"/spec/taints/{index}/key", "value": STARTUP_TAINT},
                {"op": "remove", "path": f"/spec/taints/{index}"},
            )
        ]
        if operations:
            written = await self._context.home.json_patch(NODES.path(node.name), operations)
            self._written[node.name] = version_number(text(written, "metadata", "resourceVersion"))

    def _report_unknown(self) -> None:
        unknown = [node for node in self._view.nodes.values() if self._rooms.is_unknown(node)]
        for node in unknown:
            if node.name not in self._reported:
                message = (
                    "the node's bandwidth is unknown, so only its NetworkDomains bound the claims on it; enable "
                    f"kubernetes.publishLoad, annotate the Node with {BANDWIDTH_KEY}, or set a total in its "
                    "NodeNetworkPolicy"
                )
                if node.annotation_error:
                    message = f"annotation {BANDWIDTH_KEY} is ignored: {node.annotation_error}; {message}"
                self._context.events.emit(node.ref, "CapacityUnknown", message, is_warning=True)
        self._reported = {node.name for node in unknown}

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


def _is_starting(node: Node) -> bool:
    return any(taint.key == STARTUP_TAINT for taint in node.taints)


async def run(context: Context) -> None:
    """Publish offers, and release the pods that wait for them, for as long as this replica leads."""
    with ExitStack() as stack:
        offers = Offers(context, stack)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(offers.keep(), name="offers")
            tasks.create_task(offers.rescue(), name="urgent offers")
            tasks.create_task(preemption.run(context), name="scheduling gates")
