"""The Node object and the NodeSLO object, each followed by its name. Pure; never raises.

Which Nodes may be meant by a name that the server does not know: in another case, with or without a domain.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from netqos.koordinator.nodeslo import parse_node_slo
from netqos.kube.client import Connection
from netqos.kube.responses import Broken, read_page
from netqos.model.health import Finding
from netqos.model.inputs import NodePolicy
from netqos.model.texts import LONGEST_TEXT

NODES = "/api/v1/nodes"
MOST_LOOKED_AT = 500
"""One page of names; of a larger cluster those that can be asked for by name are found all the same."""

_NAMES_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


def near(name: str, names: Iterable[str]) -> tuple[str, ...]:
    """Those of `names` that differ from `name` in case or domain only, in order."""
    ours = name.casefold()
    host = ours.partition(".")[0]

    def is_near(other: str) -> bool:
        theirs = other.casefold()
        has_one_domain = "." not in ours or "." not in theirs
        return theirs == ours or (has_one_domain and theirs.partition(".")[0] == host)

    return tuple(sorted({other for other in names if other != name and is_near(other)}))


def ask_near(connection: Connection, name: str) -> tuple[str, ...]:
    """The near names that the server knows; none where it does not answer."""
    lower = name.lower()
    candidates = {lower, lower.partition(".")[0]} - {name}
    queries: list[Mapping[str, object]] = [
        *({"fieldSelector": f"metadata.name={one}"} for one in sorted(candidates)),
        {"limit": MOST_LOOKED_AT},
    ]
    found: set[str] = set()
    for query in queries:
        try:
            found |= _names(connection, query)
        except Broken:
            break
    return near(name, found)


def _names(connection: Connection, query: Mapping[str, object]) -> set[str]:
    found: set[str] = set()

    def each(item: object) -> None:
        metadata = item.get("metadata") if isinstance(item, dict) else None
        name = metadata.get("name") if isinstance(metadata, dict) else None
        if isinstance(name, str):
            found.add(name[:253])

    response = connection.request("GET", NODES, query=query, accept=_NAMES_ONLY)
    try:
        read_page(response.pieces(), "PartialObjectMetadata", each)
    finally:
        response.close()
    return found


BANDWIDTH_KEY = "node.koordinator.sh/network-bandwidth"
_LONGEST = 256


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeNote:
    """What the Node says. `bandwidth` is the raw text of its annotation, None without one."""

    bandwidth: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSlo:
    """A NodeSLO as a policy, and what is wrong in it."""

    policy: NodePolicy
    findings: tuple[Finding, ...]


def parse_node(document: object) -> tuple[str, NodeNote | None] | None:
    """(uid, note); None for an object without uid."""
    metadata = _metadata(document)
    uid, annotations = metadata.get("uid"), metadata.get("annotations")
    if not isinstance(uid, str):
        return None
    text = annotations.get(BANDWIDTH_KEY) if isinstance(annotations, Mapping) else None
    return uid, NodeNote(bandwidth=text[: LONGEST_TEXT + 1] if isinstance(text, str) else None)


def parse_slo(document: object) -> tuple[str, NodeSlo | None] | None:
    """(uid, NodeSLO); None for an object without uid. What is wrong in it is in its findings."""
    metadata = _metadata(document)
    uid, name = metadata.get("uid"), metadata.get("name")
    if not isinstance(uid, str):
        return None
    subject = f"nodeslo {name[:_LONGEST] if isinstance(name, str) else uid[:_LONGEST]}"
    policy, findings = parse_node_slo(document, subject=subject)
    return uid, NodeSlo(policy=policy, findings=findings)


def _metadata(document: object) -> Mapping[str, object]:
    found = document.get("metadata") if isinstance(document, Mapping) else None
    return found if isinstance(found, Mapping) else {}
