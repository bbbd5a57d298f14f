"""Run the informers for this node's pods, NodeSLO and Node, combine their snapshots, and report their health."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

from netqos.host.cgroups.lookup import Cgroups
from netqos.host.clock import Clock
from netqos.kube.client import Connection
from netqos.kube.informer import Informer, T, Target
from netqos.kube.nodes import NodeSlo, ParsedNode, parse_node, parse_slo
from netqos.kube.pods import KubePod, parse_pod
from netqos.kube.reflector import ANY_VERSION, NOT_LISTED, Parse, Reflector, ReflectorTiming
from netqos.model.completeness import Completeness
from netqos.model.health import Finding, error, info, warning
from netqos.model.inputs import Freshness, PodFacts, SourceState, Toggle
from netqos.settings.values import Settings
from netqos.sources.checkpoint import KubeCheckpoint
from netqos.sources.cni_results import CniResults
from netqos.sources.kubelet import NOT_POLLED, Kubelet
from netqos.sources.pods import CgroupLocator, add_earlier_pods, merge
from netqos.telemetry.logs import get_logger

PODS, NODESLO, NODE, KUBELET = "pods", "nodeslo", "node", "kubelet"
"""Source names. The kubelet is an optional second source of pods; readiness never waits for it."""

CRD_MISSING = info(
    "nodeslo-kind-missing",
    "source nodeslo",
    "the NodeSLO CRD is not installed; using the policy in the configuration file",
    hint="to use NodeSLOs, install Koordinator or run kubectl create -k daemonset/crd",
)

SLOS = "/apis/slo.koordinator.sh/v1alpha1/nodeslos"
WATCHED = (PODS, NODESLO, NODE)


def with_saved_ages(
    states: Mapping[str, SourceState], fresh_times: Mapping[str, float]
) -> dict[str, SourceState]:
    """Mark each waiting source that has a checkpoint as stale, with the checkpoint's age."""
    return {
        name: replace(
            state,
            freshness=Freshness.STALE,
            since_s=fresh_times[name],
            detail=f"{state.detail}; using the state saved before the restart",
        )
        if state.freshness is Freshness.WAITING and name in fresh_times
        else state
        for name, state in states.items()
    }


def last_fresh_times(states: Mapping[str, SourceState], now_s: float) -> dict[str, float]:
    """Return when each source that has delivered since start-up was last fresh (monotonic)."""
    fresh_times_s = {
        name: now_s if state.freshness is Freshness.FRESH else state.since_s
        for name, state in states.items()
        if state.freshness is not Freshness.WAITING
    }
    return {name: at_s for name, at_s in fresh_times_s.items() if at_s is not None}


def undelivered(states: Mapping[str, SourceState]) -> dict[str, str]:
    """Return the required sources that have not delivered since start-up, each with the reason."""
    return {
        name: state.detail
        for name, state in states.items()
        if name != KUBELET and state.freshness is Freshness.WAITING
    }


def failure_findings(states: Mapping[str, SourceState], fresh_times: Mapping[str, float]) -> list[Finding]:
    """Return a `source-away` finding for each failing source."""
    return [
        _failure_finding(name, state, is_saved=name in fresh_times)
        for name, state in states.items()
        if state.freshness is not Freshness.FRESH and state.detail not in {NOT_LISTED, NOT_POLLED}
    ]


def no_such_node(node: str) -> str:
    """Describe a node name that the server does not know."""
    return f"no Node {node} on this server"


def node_unknown(node: str, near: tuple[str, ...]) -> Finding:
    """Report that no Node has this name, so the empty pod list and NodeSLO cannot be trusted."""
    advice = f"the server has {', '.join(near)}: set node.name" if near else "set node.name"
    return error(
        "node-unknown",
        f"node {node}",
        f"{no_such_node(node)}: known pods and the last policy are kept until it exists",
        hint=f"{advice} (or $NODE_NAME) to the Node's name, as `kubectl get nodes` shows it",
    )


def _failure_finding(name: str, state: SourceState, *, is_saved: bool) -> Finding:
    is_known = state.since_s is not None or is_saved
    effect = "using the last known state" if is_known else "changes that depend on it are deferred"
    hint = "check that the API server is reachable and the service account has its permissions"
    if name == KUBELET:
        hint = "check that the kubelet listens on this node and the service account may get nodes/pods"
    return warning("source-away", f"source {name}", f"{state.detail}; {effect}", hint=hint)


class Thread(Protocol):
    """A background thread that can be stopped."""

    def start(self) -> None:
        """Start the thread."""
        ...

    def stop(self) -> None:
        """Ask the thread to end."""
        ...

    def join(self, timeout_s: float) -> None:
        """Wait for the thread to end."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class KubeInputs:
    """A combined snapshot of all Kubernetes sources.

    `responded` names the sources that have returned a list, and `node` is this node's Node.
    """

    pods: tuple[PodFacts, ...] = ()
    slo: NodeSlo | None = None
    node: ParsedNode | None = None
    responded: frozenset[str] = frozenset()

    @property
    def is_node_unknown(self) -> bool:
        """Whether the server has no Node of this name."""
        return NODE in self.responded and self.node is None

    @property
    def completeness(self) -> Completeness:
        """The parts that are final. None is until the Node is found, because a wrong name gives empty lists too."""
        complete_parts = Completeness.NONE
        for source, part in ((NODESLO, Completeness.POLICY), (PODS, Completeness.PODS)):
            if self.node is not None and source in self.responded:
                complete_parts |= part
        return complete_parts


class NodeInformers:
    """The three informers of one node, and the kubelet poller if it is enabled."""

    def __init__(
        self,
        settings: Settings,
        node: str,
        clock: Clock,
        *,
        own_addresses: Callable[[], frozenset[str]],
        pace: ReflectorTiming | None,
        checkpoints: KubeCheckpoint | None,
        changed: Callable[[], None],
    ) -> None:
        """Use the pods saved in `checkpoints` until the first list. `changed` may be called from any thread."""
        saved = checkpoints.pods() if checkpoints is not None else ()
        kubernetes = settings.kubernetes
        self._clock = clock
        self._own_addresses = own_addresses
        self._changed = changed
        self._locator = CgroupLocator(Cgroups(Path(settings.paths.cgroup)))
        self.cni_results = CniResults(Path(settings.paths.cni_results), changed)
        self._pace = pace
        self._label_keys = settings.batch_label_keys
        self._versions = (
            checkpoints.versions(WATCHED) if checkpoints is not None else dict.fromkeys(WATCHED, ANY_VERSION)
        )
        self.connection = Connection(
            Path(kubernetes.kubeconfig) if kubernetes.kubeconfig is not None else None
        )
        self.known_pods = saved
        self._pods: Informer[KubePod] = self._make_informer(
            Target(
                name="pods",
                kind="Pod",
                path="/api/v1/pods",
                selectors={"fieldSelector": f"spec.nodeName={node}"},
            ),
            self._parse_pod,
            saved={pod.facts.uid: pod for pod in saved},
        )
        self._slo: Informer[NodeSlo] = self._make_informer(
            Target(name="nodeslo", kind="NodeSLO", path=SLOS, selectors=_by_name(node)),
            parse_slo,
            may_be_absent=True,
        )
        self._node: Informer[ParsedNode] = self._make_informer(
            Target(name="node", kind="Node", path="/api/v1/nodes", selectors=_by_name(node)), parse_node
        )
        self._kubelet = self._make_kubelet(kubernetes.kubelet)

    def threads(self) -> Iterator[Thread]:
        """Yield the thread of every source."""
        yield from (self._pods, self._slo, self._node)
        if self._kubelet is not None:
            yield self._kubelet

    def set_label_keys(self, keys: frozenset[str]) -> None:
        """Keep these labels of each pod. No other labels were kept, so a change lists the pods again."""
        if keys != self._label_keys:
            self._label_keys = keys
            self._pods.list_again()

    def states(self) -> dict[str, SourceState]:
        """Return each source's state by name."""
        parts = {"pods": self._pods.state, "nodeslo": self._slo.state, "node": self._node.state}
        return parts if self._kubelet is None else {**parts, KUBELET: self._kubelet.state}

    def versions(self) -> dict[str, str]:
        """Return the newest resource version that each watched source has seen."""
        return {informer.name: informer.newest_version for informer in (self._pods, self._slo, self._node)}

    def node_uid(self) -> str:
        """Return the Node's UID, or an empty string while it is unknown."""
        nodes = self._node.items
        return nodes[-1].uid if nodes else ""

    def newest(self) -> KubeInputs:
        """Return the combined snapshot. Known pods are kept until a pod list arrives and the Node is confirmed.

        With a wrong node name the pod list is empty, and it may arrive before the Node is found to be missing.
        """
        kubelet = self._kubelet.items if self._kubelet is not None else None
        is_current = self._pods.state.freshness is Freshness.FRESH
        merged = merge(self._pods.items, kubelet, is_api_current=is_current)
        slos = self._slo.items
        nodes = self._node.items
        if merged is not None and nodes:
            self.known_pods = merged
        listed = self.known_pods if nodes else add_earlier_pods(merged or (), self.known_pods)
        resolved = self.cni_results.resolve_addresses(listed, node_addresses=self._own_addresses())
        lists = {PODS: merged, NODESLO: slos, NODE: nodes}
        return KubeInputs(
            pods=self._locator.locate(resolved, now_s=self._clock.monotonic()),
            slo=slos[-1] if slos else None,
            node=nodes[-1] if nodes else None,
            responded=frozenset(name for name, items in lists.items() if items is not None),
        )

    def _parse_pod(self, document: object) -> tuple[str, KubePod | None] | None:
        return parse_pod(document, self._label_keys)

    def _make_informer(
        self,
        target: Target,
        parse: Parse[T],
        *,
        may_be_absent: bool = False,
        saved: Mapping[str, T] | None = None,
    ) -> Informer[T]:
        core: Reflector[T] = Reflector(
            parse,
            chance=random.random,
            pace=self._pace,
            may_be_absent=may_be_absent,
            saved=saved,
            newest_version=self._versions[target.name],
            is_single=target.kind != "Pod",
        )
        return Informer(target, core, self.connection, self._clock, changed=self._changed, crashed=_log_crash)

    def _make_kubelet(self, toggle: Toggle) -> Kubelet | None:
        if toggle is Toggle.OFF:
            return None

        def is_needed() -> bool:
            return toggle is Toggle.ON or self._pods.state.freshness is not Freshness.FRESH

        return Kubelet(
            self.connection, self._clock, is_needed=is_needed, changed=self._changed, parse=self._parse_pod
        )


def _log_crash(name: str) -> None:
    get_logger("netqos.kubernetes").exception("source_failed", source=name)


def _by_name(node: str) -> Mapping[str, str]:
    return {"fieldSelector": f"metadata.name={node}"}
