"""Workloads' selectors, taints, tolerations and a pod's node constraints, evaluated as the scheduler does."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache

from netqos.cluster.model.documents import dig, mapping, sequence, text
from netqos.model.labels import holds


@dataclass(frozen=True, slots=True, kw_only=True)
class Taint:
    """A node's taint."""

    key: str
    value: str = ""
    effect: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Toleration:
    """A pod's toleration. An empty key or effect matches all."""

    key: str = ""
    operator: str = "Equal"
    value: str = ""
    effect: str = ""

    def tolerates(self, taint: Taint) -> bool:
        """Return whether this toleration matches the taint."""
        return (
            self.effect in {"", taint.effect}
            and self.key in {"", taint.key}
            and (self.operator == "Exists" or (self.operator == "Equal" and self.value == taint.value))
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class _Requirement:
    """A requirement on a label, or with `is_on_name` on the node's name, the only field that can be selected."""

    key: str
    operator: str
    values: frozenset[str]
    is_on_name: bool = False

    def holds(self, name: str, labels: Mapping[str, str]) -> bool:
        return holds(self.operator, name if self.is_on_name else labels.get(self.key), self.values)


@dataclass(frozen=True, slots=True, kw_only=True)
class Constraints:
    """The nodes that a pod spec allows. `terms` is the required node affinity, None without one."""

    node_name: str = ""
    node_selector: tuple[tuple[str, str], ...] = ()
    terms: tuple[tuple[_Requirement, ...], ...] | None = None
    tolerations: tuple[Toleration, ...] = ()

    def selects(self, name: str, labels: Mapping[str, str]) -> bool:
        """Return whether nodeName, nodeSelector and the required node affinity allow the node."""
        return (
            self.node_name in {"", name}
            and all(labels.get(key) == value for key, value in self.node_selector)
            and (
                self.terms is None
                or any(
                    term and all(requirement.holds(name, labels) for requirement in term)
                    for term in self.terms
                )
            )
        )

    def admits(self, name: str, labels: Mapping[str, str], taints: Iterable[Taint]) -> bool:
        """Return whether the node is selected and all its NoSchedule and NoExecute taints are tolerated."""
        return self.selects(name, labels) and all(
            taint.effect == "PreferNoSchedule"
            or any(toleration.tolerates(taint) for toleration in self.tolerations)
            for taint in taints
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadSelector:
    """A workload's `spec.selector`, which the API server has validated."""

    labels: tuple[tuple[str, str], ...]
    expressions: tuple[_Requirement, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether the labels meet every requirement."""
        return all(labels.get(key) == value for key, value in self.labels) and all(
            expression.holds("", labels) for expression in self.expressions
        )


def workload_selector_of(selector: object) -> WorkloadSelector | None:
    """Read a label selector. Return None for an empty one, with which no controller adopts anything."""
    labels = tuple((key, str(value)) for key, value in mapping(selector, "matchLabels").items())
    expressions = _term(selector)
    return WorkloadSelector(labels=labels, expressions=expressions) if labels or expressions else None


def taints_of(node_spec: object) -> tuple[Taint, ...]:
    """Read a Node's taints."""
    return tuple(
        Taint(key=text(taint, "key"), value=text(taint, "value"), effect=text(taint, "effect"))
        for taint in sequence(node_spec, "taints")
    )


def tolerations_of(pod_spec: object) -> tuple[Toleration, ...]:
    """Read a pod spec's tolerations."""
    return tuple(
        _shared(
            Toleration(
                key=text(toleration, "key"),
                operator=text(toleration, "operator") or "Equal",
                value=text(toleration, "value"),
                effect=text(toleration, "effect"),
            )
        )
        for toleration in sequence(pod_spec, "tolerations")
    )


@lru_cache(maxsize=1024)
def _shared(toleration: Toleration) -> Toleration:
    return toleration


def constraints_of(pod_spec: object, *, with_node_name: bool = True) -> Constraints:
    """Read a pod spec's constraints. Equal specs share one value, which keeps the records of replicas small."""
    relevant = {
        "nodeName": text(pod_spec, "nodeName") if with_node_name else "",
        "nodeSelector": dig(pod_spec, "nodeSelector"),
        "required": dig(
            pod_spec, "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution"
        ),
        "tolerations": dig(pod_spec, "tolerations"),
    }
    encoded = json.dumps(relevant)
    return _constraints(encoded) if len(encoded) < 4096 else _constraints.__wrapped__(encoded)


@lru_cache(maxsize=1024)
def _constraints(encoded: str) -> Constraints:
    relevant = json.loads(encoded)
    terms = tuple(map(_term, sequence(relevant, "required", "nodeSelectorTerms")))
    return Constraints(
        node_name=relevant["nodeName"],
        node_selector=tuple((key, str(value)) for key, value in mapping(relevant, "nodeSelector").items()),
        terms=None if relevant["required"] is None else terms,
        tolerations=tolerations_of(relevant),
    )


def _term(term: object) -> tuple[_Requirement, ...]:
    return tuple(
        _Requirement(
            key=text(requirement, "key"),
            operator=text(requirement, "operator"),
            values=frozenset(map(str, sequence(requirement, "values"))),
            is_on_name=key == "matchFields",
        )
        for key in ("matchExpressions", "matchFields")
        for requirement in sequence(term, key)
    )
