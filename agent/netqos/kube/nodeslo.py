"""Write one NodeSLO spec to many nodes by server-side apply, for `netqosctl slo apply`.

Fields of another field manager are taken over only with `force`. No object is deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import quote

from netqos.kube.client import Connection
from netqos.kube.responses import FailureKind, RequestFailed, read_object, read_page

NODES = "/api/v1/nodes"
NODESLOS = "/apis/slo.koordinator.sh/v1alpha1/nodeslos"
MANAGER = "netqosctl"
APPLY = "application/apply-patch+yaml"

_PAGE_SIZE = 100
_SKIPPED = "not tried: the API server is unreachable"

Spec = Mapping[str, object]


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplyOutcome:
    """The outcome for one node. `result` is created, changed, unchanged or failed; `message` explains a failure."""

    node: str
    result: str
    message: str = ""


def node_names(connection: Connection, selector: str) -> Sequence[str]:
    """Return the sorted names of the nodes that match a label selector."""
    return sorted(name for name, _ in _list_specs(connection, "Node", NODES, {"labelSelector": selector}))


def list_nodeslos(connection: Connection) -> Mapping[str, Spec]:
    """Return all NodeSLO specs by name. Raise `RequestFailed` with code 404 if the CRD is not installed."""
    return dict(_list_specs(connection, "NodeSLO", NODESLOS, {}))


def apply(
    connection: Connection,
    document: Mapping[str, object],
    nodes: Sequence[str],
    before: Mapping[str, Spec],
    *,
    force: bool,
    dry_run: bool,
) -> Sequence[ApplyOutcome]:
    """Apply the document under each node's name. Only a lost connection skips the remaining nodes."""
    query = {"fieldManager": MANAGER, "force": str(force).lower(), **({"dryRun": "All"} if dry_run else {})}
    outcomes: list[ApplyOutcome] = []
    for index, node in enumerate(nodes):
        try:
            spec = _apply_one(connection, {**document, "metadata": {"name": node}}, query)
        except RequestFailed as problem:
            outcomes.append(ApplyOutcome(node=node, result="failed", message=problem.failure.detail))
            if problem.failure.kind is FailureKind.LOST:
                outcomes += [
                    ApplyOutcome(node=rest, result="failed", message=_SKIPPED) for rest in nodes[index + 1 :]
                ]
                break
        else:
            earlier = before.get(node)
            result = "created" if earlier is None else "unchanged" if earlier == spec else "changed"
            outcomes.append(ApplyOutcome(node=node, result=result))
    return outcomes


def _apply_one(connection: Connection, document: Mapping[str, object], query: Mapping[str, object]) -> Spec:
    name = document["metadata"]["name"]  # type: ignore[index] # made above
    path = f"{NODESLOS}/{quote(str(name), safe='')}"
    response = connection.request("PATCH", path, query=query, body=document, content_type=APPLY)
    try:
        spec = read_object(response.read_all(), "NodeSLO").get("spec")
    finally:
        response.close()
    return spec if isinstance(spec, dict) else {}


def _list_specs(
    connection: Connection, kind: str, path: str, selectors: Mapping[str, object]
) -> list[tuple[str, Spec]]:
    """Return (name, spec) of every object in a collection."""
    named_specs: list[tuple[str, Spec]] = []
    collect = _collector(named_specs)
    query: dict[str, object] = {**selectors, "limit": _PAGE_SIZE}
    while True:
        response = connection.request("GET", path, query=query)
        try:
            meta = read_page(response.pieces(), kind, collect)
        finally:
            response.close()
        if not meta.token:
            return named_specs
        query["continue"] = meta.token


def _collector(named_specs: list[tuple[str, Spec]]) -> Callable[[object], None]:
    def collect(item: object) -> None:
        metadata, spec = (item.get(key) if isinstance(item, dict) else None for key in ("metadata", "spec"))
        name = metadata.get("name") if isinstance(metadata, dict) else None
        if isinstance(name, str):
            named_specs.append((name, spec if isinstance(spec, dict) else {}))

    return collect
