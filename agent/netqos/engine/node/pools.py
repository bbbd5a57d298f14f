"""Find the entry of `node.pools` that applies to this node."""

from __future__ import annotations

from collections.abc import Iterator

from netqos.model.health import Finding, warning
from netqos.model.inputs import NodeFacts, Toggle
from netqos.parsing.issues import Code
from netqos.settings.values import NodePool, Settings, first_pool


def pool_of(settings: Settings, node: NodeFacts) -> NodePool | None:
    """Return the node's entry. Unknown labels match none, or `NotIn` would select every node that is starting."""
    return None if node.labels is None else first_pool(settings.pools, dict(node.labels))


def unused_pools_findings(settings: Settings) -> Iterator[Finding]:
    """Report pools on a host that has no Node."""
    if settings.pools and settings.kubernetes.enable is Toggle.OFF:
        yield warning(
            Code.POLICY.value,
            "node.pools",
            "no entry applies: without Kubernetes, the node has no labels",
            hint="set node.bandwidth and node.baseline instead, or kubernetes.enable: true",
        )
