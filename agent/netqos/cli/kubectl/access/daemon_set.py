"""Explain from the agents' DaemonSet why a node has no agent, and why a rollout does not end. No I/O."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from netqos.cli.kubectl.access.nodes import NodeSummary
from netqos.cluster.model.documents import Json, count, dig, text
from netqos.cluster.model.selectors import constraints_of

NAME = "netqos"

_NODE_CONDITION_TAINTS = "node.kubernetes.io/"
"""Kubernetes adds tolerations for these to a DaemonSet's pods."""


class Cause(NamedTuple):
    """A reason, worded so that several nodes can share it, and the next step."""

    reason: str
    hint: str


def is_observed(workload: Json) -> bool:
    """Return whether a workload's status describes its current spec."""
    return count(workload, "status", "observedGeneration") == count(workload, "metadata", "generation")


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonSet:
    """The DaemonSet, the cluster's Nodes by name, and its `FailedCreate` Events. The last two may be unreadable."""

    document: Json
    nodes: Mapping[str, NodeSummary] = field(default_factory=dict)
    failures: Sequence[Json] = ()

    @property
    def desired(self) -> int:
        """The number of nodes that should have an agent."""
        return count(self.document, "status", "desiredNumberScheduled") or 0

    @property
    def updated(self) -> int:
        """The number of nodes with a pod of the current template."""
        return count(self.document, "status", "updatedNumberScheduled") or 0

    @property
    def is_rolled_out(self) -> bool:
        """Whether every selected node has a pod of the current template."""
        return self.updated >= self.desired and is_observed(self.document)

    @property
    def helm_release(self) -> Json | None:
        """The name and the namespace of the Helm release that manages the DaemonSet, if any."""
        name = text(self.document, "metadata", "annotations", "meta.helm.sh/release-name")
        return {"name": name, "namespace": text(self.document, "metadata", "namespace")} if name else None

    def why_no_agent(self, node: str | None) -> Cause:
        """Explain why a node has no agent, or with None, why no node has one."""
        if node is not None and node in self.nodes and (exclusion := self._exclusion(node)):
            return exclusion
        if node is None and self.is_rolled_out and not self.desired:
            exclusions = filter(None, map(self._exclusion, self.nodes))
            return next(exclusions, Cause("the DaemonSet selects no node", self._describe_hint))
        return self.refusal() or Cause("the DaemonSet has no pod there", self._describe_hint)

    def refusal(self) -> Cause | None:
        """Return the API server's last refusal of a pod, while pods are missing. Events outlive their cause."""
        scheduled = count(self.document, "status", "currentNumberScheduled") or 0
        if not self.failures or 0 < self.desired <= scheduled:
            return None
        message = text(max(self.failures, key=lambda event: text(event, "lastTimestamp")), "message")
        # The start of the message has the pod's name, which differs with each attempt.
        reason = f"the DaemonSet's last pod was refused: {message.split(' is forbidden: ', 1)[-1]}"
        if "violates PodSecurity" not in message:
            return Cause(reason, self._describe_hint)
        label = "pod-security.kubernetes.io/enforce=privileged"
        return Cause(
            reason,
            f"run `kubectl label namespace {self._namespace} {label} --overwrite`, and to retry at once, "
            f"`kubectl -n {self._namespace} rollout restart daemonset/{NAME}`",
        )

    def selected_nodes(self) -> set[str]:
        """Return the nodes that should have an agent."""
        return {name for name in self.nodes if not self._exclusion(name)}

    def dead_nodes(self, with_ready_agent: Collection[str]) -> list[str]:
        """Return the selected nodes that are not ready, except those whose agent is: it needs no pod network."""
        not_ready = (name for name, node in self.nodes.items() if not node.is_ready)
        return sorted(
            name for name in not_ready if name not in with_ready_agent and not self._exclusion(name)
        )

    def why_stalled(self, dead: Sequence[str], agents: Mapping[str, Json]) -> Cause | None:
        """Explain how the dead nodes keep an unfinished rollout from ending, if they do.

        Kubernetes deletes a dead node's old pod first. No kubelet confirms that, so the pod stays, and counts as
        unavailable. With 3 nodes, `maxUnavailable: 10%` rounds up to 1, so one dead node stops the other two.
        """
        limit = dig(self.document, "spec", "updateStrategy", "rollingUpdate", "maxUnavailable")
        if not dead or not is_observed(self.document):
            return None
        repair = "repair each such node, or run `kubectl delete node NODE` if it is gone for good"
        stuck = [node for node in dead if dig(agents.get(node), "metadata", "deletionTimestamp")]
        if self.desired - self.updated <= len(stuck):
            return Cause("the agents of all other nodes are up to date", repair)
        if not limit or len(dead) < self._as_nodes(str(limit)):
            return None
        return Cause(
            f"that uses up maxUnavailable ({limit}), so no other agent is replaced",
            f"{repair}; or upgrade with the chart value maxUnavailable={len(dead) + 1}",
        )

    def _as_nodes(self, limit: str) -> int:
        return math.ceil(int(limit[:-1]) * self.desired / 100) if limit.endswith("%") else int(limit)

    def _exclusion(self, name: str) -> Cause | None:
        """Return the part of the pod template that keeps the agent off a node, if any."""
        constraints = constraints_of(dig(self.document, "spec", "template", "spec"))
        labels = self.nodes[name].labels
        if unmet := [
            f"{key}={value}" for key, value in constraints.node_selector if labels.get(key) != value
        ]:
            return Cause(
                f"the DaemonSet's nodeSelector requires {', '.join(unmet)}",
                "for an agent there, change the node's labels or the chart value nodeSelector",
            )
        if not constraints.selects(name, labels):
            return Cause(
                "the DaemonSet's node affinity does not match",
                "for an agent there, change the node's labels or the chart value affinity",
            )
        for taint in self.nodes[name].taints:
            if not taint.key.startswith(_NODE_CONDITION_TAINTS) and not constraints.admits(
                name, labels, [taint]
            ):
                return Cause(
                    f"the DaemonSet does not tolerate the taint {taint.key}",
                    "for an agent there, add the taint to the chart value tolerations",
                )
        return None

    @property
    def _namespace(self) -> str:
        return text(self.document, "metadata", "namespace")

    @property
    def _describe_hint(self) -> str:
        return f"kubectl -n {self._namespace} describe daemonset {NAME} says more"
