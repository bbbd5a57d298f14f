"""Decide what each node's NodeSLO should hold. Nothing here does I/O."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from netqos.cluster.model.documents import Json, mapping, sequence, text
from netqos.cluster.model.keys import GROUP
from netqos.cluster.model.kinds import Policy
from netqos.cluster.model.records import Node
from netqos.engine.node.nodeslo_validation import API_VERSION, KIND, slo_spec_issues
from netqos.kube.koordinator import is_managed

POLICY_ANNOTATION = f"{GROUP}/policy"
DIGEST_ANNOTATION = f"{GROUP}/policy-digest"
"""Identifies the applied content. The spec alone cannot show that a field has left the policy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSlo:
    """An existing NodeSLO. `policy` and `digest` are empty if it holds no policy's fields.

    `node_uids` are the Nodes that own it. It has none unless its creator named one.
    """

    name: str
    version: str
    policy: str
    digest: str
    node_uids: frozenset[str]
    spec: Json
    is_koordinators: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Content:
    """The fields that a policy gives to each of its nodes."""

    policy: str
    spec: Json
    digest: str


NO_CONTENT = Content(policy="", spec={}, digest="")


def parse_nodeslo(document: Json) -> NodeSlo:
    """Keep the fields that decide whether a write is needed."""
    return NodeSlo(
        name=text(document, "metadata", "name"),
        version=text(document, "metadata", "resourceVersion"),
        policy=text(document, "metadata", "annotations", POLICY_ANNOTATION),
        digest=text(document, "metadata", "annotations", DIGEST_ANNOTATION),
        node_uids=frozenset(
            text(reference, "uid")
            for reference in sequence(document, "metadata", "ownerReferences")
            if text(reference, "kind") == "Node"
        ),
        spec=mapping(document, "spec"),
        is_koordinators=is_managed(document),
    )


def policy_error(policy: Policy) -> str:
    """Return why a policy cannot be applied, by the rules of `netqosctl slo apply`; empty if it can."""
    if policy.spec is None:
        return policy.error
    issues = slo_spec_issues(policy.spec.node_slo, ("spec", "nodeSLO"))
    return "; ".join(issue.finding(policy.name).message for issue in issues)


def content_of(policy: Policy) -> Content:
    """Return a valid policy's content, which is `NO_CONTENT` if it has no `nodeSLO`."""
    if policy.spec is None or not policy.spec.node_slo:
        return NO_CONTENT
    encoded = json.dumps([policy.name, policy.spec.node_slo], sort_keys=True).encode()
    return Content(
        policy=policy.name, spec=policy.spec.node_slo, digest=hashlib.sha256(encoded).hexdigest()[:16]
    )


def is_frozen(winner: Policy | None, observed: NodeSlo | None, invalid: Collection[str]) -> bool:
    """Return whether a node keeps its last good NodeSLO, because its present or its next policy is invalid."""
    return (winner is not None and winner.name in invalid) or (
        observed is not None and observed.policy in invalid
    )


def is_current(node: Node, observed: NodeSlo | None, content: Content) -> bool:
    """Return whether a NodeSLO holds this content. Fields that other managers added do not matter."""
    if content is NO_CONTENT:
        return observed is None or not observed.digest
    return (
        observed is not None
        and observed.digest == content.digest
        and (not observed.node_uids or node.uid in observed.node_uids)
        and _contains(observed.spec, content.spec)
    )


def applied_document(node: Node, observed: NodeSlo | None, content: Content) -> Json:
    """Build the body of the server-side apply. For `NO_CONTENT`, it withdraws every field but the owner.

    A foreign NodeSLO gets no owner, which would have it deleted with the Node.
    """
    metadata: Json = {"name": node.name}
    if observed is None or observed.node_uids:
        metadata["ownerReferences"] = [
            {"apiVersion": "v1", "kind": "Node", "name": node.name, "uid": node.uid}
        ]
    document: Json = {"apiVersion": API_VERSION, "kind": KIND, "metadata": metadata}
    if content is not NO_CONTENT:
        metadata["annotations"] = {POLICY_ANNOTATION: content.policy, DIGEST_ANNOTATION: content.digest}
        document["spec"] = content.spec
    return document


def _contains(whole: object, part: object) -> bool:
    if isinstance(part, Mapping) and isinstance(whole, Mapping):
        return all(_contains(whole.get(key), value) for key, value in part.items())
    return whole == part
