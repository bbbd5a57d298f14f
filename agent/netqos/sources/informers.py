"""The Kubernetes sources of one node, each in a thread of its own, and what they say together at one moment.

What is wrong with the Kubernetes sources, in words. Pure.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

from netqos.host.cgroups.lookup import Cgroups
from netqos.host.clock import Clock
from netqos.kube.client import Connection
from netqos.kube.informer import T, Target, Watcher
from netqos.kube.nodes import NodeNote, NodeSlo, parse_node, parse_slo
from netqos.kube.pods import KubePod, parse_pod
from netqos.kube.reflector import ANY_VERSION, NOT_YET, ListWatch, Pace, Parse
from netqos.model.health import Finding, error, info, warning
from netqos.model.inputs import Freshness, PodFacts, SourceState, Toggle
from netqos.settings.values import Settings
from netqos.sources.checkpoint import KubeMemory
from netqos.sources.kubelet import NOT_ASKED, Kubelet
from netqos.sources.pods import Locator, joined, merge, settle_addresses
from netqos.telemetry.logs import get_logger

NODE, KUBELET = "node", "kubelet"
"""Names of sources. The kubelet is a second one of pods, asked while the first one is away: nobody waits for it."""

NO_KIND = info(
    "nodeslo-kind-missing",
    "source nodeslo",
    "the API server knows no NodeSLO: the policy of the configuration file holds",
    hint="to give policies by NodeSLO install Koordinator, or without it run kubectl apply -k daemonset/crd",
)


def with_memory(states: Mapping[str, SourceState], heard: Mapping[str, float]) -> dict[str, SourceState]:
    """The states, with the age of what is remembered of a source that has not delivered since the start."""
    return {
        name: replace(
            state,
            freshness=Freshness.STALE,
            since_s=heard[name],
            detail=f"{state.detail}; remembered from before the restart",
        )
        if state.freshness is Freshness.WAITING and name in heard
        else state
        for name, state in states.items()
    }


def good_until(states: Mapping[str, SourceState], now_s: float) -> dict[str, float]:
    """When each source that has delivered since the start was last known to be good (monotonic)."""
    found = {
        name: now_s if state.freshness is Freshness.FRESH else state.since_s
        for name, state in states.items()
        if state.freshness is not Freshness.WAITING
    }
    return {name: at_s for name, at_s in found.items() if at_s is not None}


def undelivered(states: Mapping[str, SourceState]) -> dict[str, str]:
    """The sources that are waited for since the start, and what is the matter with each."""
    return {
        name: state.detail
        for name, state in states.items()
        if name != KUBELET and state.freshness is Freshness.WAITING
    }


def away(states: Mapping[str, SourceState], heard: Mapping[str, float]) -> list[Finding]:
    """A finding for each source that failed."""
    return [
        _away(name, state, is_remembered=name in heard)
        for name, state in states.items()
        if state.freshness is not Freshness.FRESH and state.detail not in {NOT_YET, NOT_ASKED}
    ]


def no_such_node(node: str) -> str:
    """What is the matter with a node whose name the server does not know."""
    return f"no Node {node} on this server"


def node_unknown(node: str, near: tuple[str, ...]) -> Finding:
    """The server has no Node of our name: whatever it says of pods and policy may be said of nobody."""
    meant = f"it knows {', '.join(near)}: set node.name" if near else "set node.name"
    return error(
        "node-unknown",
        f"node {node}",
        f"{no_such_node(node)}: nothing is removed until there is one",
        hint=f"{meant} (or $NODE_NAME) to the Node's name, as `kubectl get nodes` shows it",
    )


def _away(name: str, state: SourceState, *, is_remembered: bool) -> Finding:
    is_known = state.since_s is not None or is_remembered
    kept = "the last known state stays" if is_known else "nothing is removed until it answers"
    hint = "see whether the API server is reachable and the service account has its rights"
    if name == KUBELET:
        hint = "see whether the kubelet listens on this node, and the service account may get nodes/pods"
    return warning("source-away", f"source {name}", f"{state.detail}; {kept}", hint=hint)


SLOS = "/apis/slo.koordinator.sh/v1alpha1/nodeslos"
WATCHED = ("pods", "nodeslo", "node")


class Thread(Protocol):
    """What starts, and ends soon after it was asked to."""

    def start(self) -> None:
        """Begin."""
        ...

    def stop(self) -> None:
        """End soon."""
        ...

    def join(self, timeout_s: float) -> None:
        """Wait for the end."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class KubeInputs:
    """What all sources say together at one moment. `slo` and `bandwidth` count only where `has_slo`, `has_node`.

    `is_unknown`: the server has no Node of our name, so that its answers about us may be about nobody.
    """

    pods: tuple[PodFacts, ...] = ()
    has_pods: bool = False
    slo: NodeSlo | None = None
    has_slo: bool = False
    bandwidth: str | None = None
    has_node: bool = False
    is_unknown: bool = False

    @property
    def answered(self) -> bool:
        """Whether every source has said something."""
        return self.has_pods and self.has_slo and (self.has_node or self.is_unknown)

    @property
    def complete(self) -> bool:
        """Whether every source has delivered, of a node that the server knows."""
        return self.answered and self.has_node


class KubeFeeds:
    """Pods, NodeSLO and Node by list and watch, and the kubelet where it is wanted."""

    def __init__(
        self,
        settings: Settings,
        node: str,
        clock: Clock,
        *,
        own_addresses: Callable[[], frozenset[str]],
        pace: Pace | None,
        memory: KubeMemory | None,
        changed: Callable[[], None],
    ) -> None:
        """The pods in `memory` stand in until the first list. `changed` is called from any thread."""
        remembered = memory.pods() if memory is not None else ()
        kubernetes = settings.kubernetes
        self._clock = clock
        self._own_addresses = own_addresses
        self._changed = changed
        self._locator = Locator(Cgroups(Path(settings.paths.cgroup)))
        self._pace = pace
        self._versions = (
            memory.versions(WATCHED) if memory is not None else dict.fromkeys(WATCHED, ANY_VERSION)
        )
        self.connection = Connection(
            Path(kubernetes.kubeconfig) if kubernetes.kubeconfig is not None else None
        )
        self.known_pods = remembered
        self._pods: Watcher[KubePod] = self._watcher(
            Target(
                name="pods",
                kind="Pod",
                path="/api/v1/pods",
                selectors={"fieldSelector": f"spec.nodeName={node}"},
            ),
            parse_pod,
            remembered={pod.facts.uid: pod for pod in remembered},
        )
        self._slo: Watcher[NodeSlo] = self._watcher(
            Target(name="nodeslo", kind="NodeSLO", path=SLOS, selectors=_by_name(node)),
            parse_slo,
            may_be_absent=True,
        )
        self._note: Watcher[NodeNote] = self._watcher(
            Target(name="node", kind="Node", path="/api/v1/nodes", selectors=_by_name(node)), parse_node
        )
        self._kubelet = self._make_kubelet(kubernetes.kubelet)

    def threads(self) -> Iterator[Thread]:
        """Every source."""
        yield from (self._pods, self._slo, self._note)
        if self._kubelet is not None:
            yield self._kubelet

    def states(self) -> dict[str, SourceState]:
        """Each source's state by its name."""
        parts = {"pods": self._pods.state, "nodeslo": self._slo.state, "node": self._note.state}
        return parts if self._kubelet is None else {**parts, KUBELET: self._kubelet.state}

    def versions(self) -> dict[str, str]:
        """Return the newest resource version that each watched source has seen."""
        return {one.name: one.newest_version for one in (self._pods, self._slo, self._note)}

    def newest(self) -> KubeInputs:
        """What they say now. Pods that were known last stay while there is no word of any, or our node is not known.

        Under a wrong name the list of pods is empty, and may come before it is known that there is no such node.
        """
        kubelet = self._kubelet.items if self._kubelet is not None else None
        is_current = self._pods.state.freshness is Freshness.FRESH
        merged = merge(self._pods.items, kubelet, is_api_current=is_current)
        slos, notes = self._slo.items, self._note.items
        if merged is not None and notes:
            self.known_pods = merged
        listed = self.known_pods if notes else joined(merged or (), self.known_pods)
        settled = settle_addresses(listed, of_node=self._own_addresses())
        return KubeInputs(
            pods=self._locator.locate(settled, now_s=self._clock.monotonic()),
            has_pods=merged is not None,
            slo=slos[-1] if slos else None,
            has_slo=slos is not None,
            bandwidth=notes[-1].bandwidth if notes else None,
            has_node=bool(notes),
            is_unknown=notes == (),
        )

    def _watcher(
        self,
        target: Target,
        parse: Parse[T],
        *,
        may_be_absent: bool = False,
        remembered: Mapping[str, T] | None = None,
    ) -> Watcher[T]:
        core: ListWatch[T] = ListWatch(
            parse,
            chance=random.random,
            pace=self._pace,
            may_be_absent=may_be_absent,
            remembered=remembered,
            newest_version=self._versions[target.name],
            is_single=target.kind != "Pod",
        )
        return Watcher(target, core, self.connection, self._clock, changed=self._changed, crashed=_crashed)

    def _make_kubelet(self, toggle: Toggle) -> Kubelet | None:
        if toggle is Toggle.OFF:
            return None

        def is_wanted() -> bool:
            return toggle is Toggle.ON or self._pods.state.freshness is not Freshness.FRESH

        return Kubelet(self.connection, self._clock, is_wanted=is_wanted, changed=self._changed)


def _crashed(name: str) -> None:
    get_logger("netqos.kubernetes").exception("source_failed", source=name)


def _by_name(node: str) -> Mapping[str, str]:
    return {"fieldSelector": f"metadata.name={node}"}
