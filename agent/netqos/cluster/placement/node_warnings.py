"""Write an Event about each node whose offer does not protect it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from netqos.cluster.model.placement import Mode
from netqos.cluster.model.records import Node
from netqos.cluster.placement.room import Rooms, counted_mbps
from netqos.cluster.state.context import Context
from netqos.kube.node_keys import BANDWIDTH_KEY
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth

_MAX_NAMED = 8


class NodeWarnings:
    """Reports a warning once, when it begins."""

    def __init__(self, context: Context, rooms: Rooms) -> None:
        self._context = context
        self._view = context.view
        self._rooms = rooms
        self._reported: set[tuple[str, str, str]] = set()

    def report(self, nodes: Iterable[Node]) -> None:
        """Check these nodes, and forget the warnings about all others."""
        refs_by_warning = {
            (node.name, *warning): node.ref for node in nodes for warning in self._warnings(node)
        }
        for name, reason, message in refs_by_warning.keys() - self._reported:
            self._context.events.emit(
                refs_by_warning[name, reason, message], reason, message, is_warning=True
            )
        self._reported = set(refs_by_warning)

    def _warnings(self, node: Node) -> Iterator[tuple[str, str]]:
        mode = self._view.placement.mode
        if mode is not Mode.OFF and self._rooms.is_unknown(node):
            yield "CapacityUnknown", _describe_unknown(node)
        elif mode is not Mode.OFF and node.annotation_error:
            yield "InvalidTotal", self._describe_invalid(node)
        for direction in Direction if mode is Mode.AUTOSCALED else ():
            if self._rooms.is_overfilled(node, direction) and (names := self._uncounted(node, direction)):
                more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
                message = (
                    f"{direction.pod_word} claims exceed the node's capacity, because these pods claim more than "
                    f"they request: {', '.join(names[:_MAX_NAMED])}{more}; recreate them"
                )
                yield "Overfilled", message

    def _describe_invalid(self, node: Node) -> str:
        if last_bps := self._view.annotated_bps(node):
            outcome = f"placement keeps its last good total of {format_bandwidth(last_bps)}"
        elif self._view.loads.get(node.name):
            outcome = "placement follows the agent's report"
        else:
            outcome = (
                "placement uses the total of the node's policy or pool, but the agent may keep a lower one, "
                "so the node may be overfilled"
            )
        return f"{_annotation_problem(node)}; {outcome}; correct or remove the annotation"

    def _uncounted(self, node: Node, direction: Direction) -> list[str]:
        total_bps = self._view.total_bps(node)
        return sorted(
            f"{pod.namespace}/{pod.name}"
            for pod in self._view.pods_by_node.get(node.name)
            if counted_mbps(pod.claim, direction, total_bps) > self._rooms.taken_by(pod, direction, total_bps)
        )


def _annotation_problem(node: Node) -> str:
    return f"annotation {BANDWIDTH_KEY} is invalid: {node.annotation_error}"


def _describe_unknown(node: Node) -> str:
    cause = f"{_annotation_problem(node)}; " if node.annotation_error else ""
    return (
        f"{cause}the node's bandwidth is unknown, so only its NetworkDomains bound the claims on it; enable "
        f"kubernetes.publishLoad, annotate the Node with {BANDWIDTH_KEY}, or set a total in node.pools or "
        "its NodeNetworkPolicy"
    )
