"""Parse this node's Node and NodeSLO objects, and suggest similar Node names when its name is unknown."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from netqos.koordinator.nodeslo import parse_node_slo
from netqos.kube.client import Connection
from netqos.kube.node_keys import BANDWIDTH_KEY, key_findings
from netqos.kube.responses import RequestFailed, read_page
from netqos.model.health import Finding
from netqos.model.inputs import NodePolicy
from netqos.model.labels import Labels
from netqos.model.mode import MODE_LABEL
from netqos.model.texts import MAX_ANNOTATION_LENGTH

NODES = "/api/v1/nodes"
MAX_NODES_SCANNED = 500
"""How many Nodes are scanned for similar names. In a larger cluster, exact candidates are still found by name."""

_NAMES_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"

_MAX_NAME_LENGTH = 256


def similar_names(name: str, names: Iterable[str]) -> tuple[str, ...]:
    """Return the sorted `names` that differ from `name` only in case or in having a domain."""
    folded = name.casefold()
    host = folded.partition(".")[0]

    def is_similar(other: str) -> bool:
        other_folded = other.casefold()
        has_one_domain = "." not in folded or "." not in other_folded
        return other_folded == folded or (has_one_domain and other_folded.partition(".")[0] == host)

    return tuple(sorted({other for other in names if other != name and is_similar(other)}))


def query_similar_names(connection: Connection, name: str) -> tuple[str, ...]:
    """Query the server for similar Node names. Failed requests are ignored."""
    lower = name.lower()
    candidates = {lower, lower.partition(".")[0]} - {name}
    queries: list[Mapping[str, object]] = [
        *({"fieldSelector": f"metadata.name={candidate}"} for candidate in sorted(candidates)),
        {"limit": MAX_NODES_SCANNED},
    ]
    node_names: set[str] = set()
    for query in queries:
        try:
            node_names |= _names(connection, query)
        except RequestFailed:
            break
    return similar_names(name, node_names)


def _names(connection: Connection, query: Mapping[str, object]) -> set[str]:
    node_names: set[str] = set()

    def each(item: object) -> None:
        metadata = item.get("metadata") if isinstance(item, dict) else None
        name = metadata.get("name") if isinstance(metadata, dict) else None
        if isinstance(name, str):
            node_names.add(name[:253])

    response = connection.request("GET", NODES, query=query, accept=_NAMES_ONLY)
    try:
        read_page(response.pieces(), "PartialObjectMetadata", each)
    finally:
        response.close()
    return node_names


@dataclass(frozen=True, slots=True, kw_only=True)
class ParsedNode:
    """The raw text of a Node's bandwidth annotation and labels, or None, its UID, and findings about its keys."""

    bandwidth: str | None
    labels: Labels = ()
    mode: str | None = None
    uid: str = field(default="", compare=False)
    findings: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSlo:
    """A parsed NodeSLO and the findings about its invalid values."""

    policy: NodePolicy
    findings: tuple[Finding, ...]


def parse_node(document: object) -> tuple[str, ParsedNode | None] | None:
    """Return (uid, parsed Node), or None for an object without a UID. Never raises."""
    metadata = _section(document, "metadata")
    uid = metadata.get("uid")
    if not isinstance(uid, str):
        return None
    labels = _section(metadata, "labels")
    annotations = _section(metadata, "annotations")
    text = annotations.get(BANDWIDTH_KEY)
    bandwidth = text[: MAX_ANNOTATION_LENGTH + 1] if isinstance(text, str) else None
    return uid, ParsedNode(
        bandwidth=bandwidth,
        labels=tuple((key, value) for key in sorted(labels) if (value := _label(labels, key)) is not None),
        mode=_label(labels, MODE_LABEL),
        uid=uid,
        findings=tuple(key_findings(_subject("node", metadata), labels, annotations)),
    )


def parse_slo(document: object) -> tuple[str, NodeSlo | None] | None:
    """Return (uid, parsed NodeSLO), or None for an object without a UID. Never raises."""
    metadata = _section(document, "metadata")
    uid = metadata.get("uid")
    if not isinstance(uid, str):
        return None
    policy, findings = parse_node_slo(document, subject=_subject("nodeslo", metadata))
    return uid, NodeSlo(policy=policy, findings=findings)


def _subject(kind: str, metadata: Mapping[str, object]) -> str:
    name = metadata.get("name")
    return f"{kind} {(name if isinstance(name, str) else str(metadata['uid']))[:_MAX_NAME_LENGTH]}"


def _label(labels: Mapping[str, object], key: str) -> str | None:
    value = labels.get(key)
    return value[:_MAX_NAME_LENGTH] if isinstance(value, str) else None


def _section(document: object, key: str) -> Mapping[str, object]:
    section = document.get(key) if isinstance(document, Mapping) else None
    return section if isinstance(section, Mapping) else {}
