"""Slim records of pods, nodes, namespaces and the agents' Leases. The parsers never raise.

A replica keeps one record for each object, so values that replicas of a workload have in common are shared.
"""

from __future__ import annotations

import json
import math
import sys
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from netqos.cluster.model.claims import NOTHING, Claim, claim_of
from netqos.cluster.model.disruption import allows_eviction
from netqos.cluster.model.documents import dig, mapping, parse_time, quantity, sequence, shared_text, text
from netqos.cluster.model.keys import (
    EXPIRES_ANNOTATION,
    LOAD_ANNOTATION,
    MBPS,
    PROJECT_LABEL,
)
from netqos.cluster.model.resources import NAMESPACES, NODES, PODS, Ref
from netqos.cluster.model.selectors import Constraints, Taint, constraints_of, taints_of
from netqos.errors import Rejected
from netqos.koordinator.load import Load, decode_load
from netqos.kube.node_keys import BANDWIDTH_KEY
from netqos.kube.pods import FINISHED, is_static
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import PerDirection
from netqos.model.quantities import parse_total
from netqos.settings.values import Settings

_MAX_EXPIRES_LENGTH = 64
_NO_LABELS: Mapping[str, str] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Owner:
    """An object's controller reference. Any user can write one, so it proves nothing by itself."""

    api_version: str
    kind: str
    name: str
    uid: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Pod:
    """A pod. `node` is empty until it is bound, and `constraints` leave that node out.

    `nominated_node` is where the scheduler preempts other pods for it; empty once it is bound. `gates` are the
    names of its scheduling gates.

    `requests` are the scheduler's sums, in thousandths of each resource's unit. `expires` is the annotation's text.
    `has_other_constraints` is set if its placement also depends on other pods, volumes, host ports or devices.
    `addresses` are the IP addresses in its status; on the host network they are the node's.
    """

    uid: str
    version: str = ""
    namespace: str
    name: str
    owner: Owner | None = None
    node: str = ""
    nominated_node: str = ""
    priority: int = 0
    may_preempt: bool = True
    gates: tuple[str, ...] = ()
    claim: Claim = Claim()  # noqa: RUF009 frozen
    requested_mbps: PerDirection[int] = NOTHING
    requests: Mapping[str, int] = field(default_factory=dict)
    constraints: Constraints = Constraints()  # noqa: RUF009 frozen
    created_s: float = 0.0
    expires: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    """Empty if the pod has an owner, since labels only matter for its adoption."""
    deletion_s: float = 0.0
    """The end of a terminating pod's grace period."""
    is_terminating: bool = False
    is_running: bool = False
    is_static: bool = False
    is_evictable: bool = True
    has_other_constraints: bool = False
    addresses: tuple[str, ...] = ()

    def is_overdue(self, now_s: float) -> bool:
        """Return whether its grace period is over, as on a lost node. It then counts in no quota or domain."""
        return self.is_terminating and self.deletion_s <= now_s

    @property
    def ref(self) -> Ref:
        """A reference to this pod."""
        return PODS.ref(self.name, namespace=self.namespace, uid=self.uid)


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A node. `annotated_bps` is the total in its annotation, None if absent or if there is an `annotation_error`.

    `allocatable` is in thousandths of each resource's unit. The offers in Mbit/s are None where the node has none.
    """

    uid: str
    version: str = ""
    name: str
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    is_ready: bool = True
    is_unschedulable: bool = False
    annotated_bps: int | None = None
    annotation_error: str = ""
    capacity_mbps: PerDirection[int | None] = NO_LIMITS
    allocatable_mbps: PerDirection[int | None] = NO_LIMITS
    allocatable: Mapping[str, int] = field(default_factory=dict)
    created_s: float = 0.0

    @property
    def ref(self) -> Ref:
        """A reference to this node."""
        return NODES.ref(self.name, uid=self.uid)


@dataclass(frozen=True, slots=True, kw_only=True)
class Namespace:
    """A namespace. `project` is the value of its project label, None without one."""

    uid: str = ""
    version: str = ""
    name: str
    project: str | None = None
    is_terminating: bool = False

    @property
    def ref(self) -> Ref:
        """A reference to this namespace."""
        return NAMESPACES.ref(self.name, uid=self.uid)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeLoad:
    """An agent's report, and when it was written by the node's clock. `name` is the node's."""

    name: str
    renewed_s: float
    load: Load

    def is_current(self, now_s: float) -> bool:
        """Return whether the rates still count. A report from the future would otherwise never expire."""
        return abs(now_s - self.renewed_s) <= 2 * self.load.period_s


def owner_of(document: object) -> Owner | None:
    """Return an object's controller reference, if any."""
    for reference in sequence(document, "metadata", "ownerReferences"):
        if dig(reference, "controller") is True:
            return _owner(
                text(reference, "apiVersion"),
                text(reference, "kind"),
                text(reference, "name"),
                text(reference, "uid"),
            )
    return None


@lru_cache(maxsize=1024)
def _owner(api_version: str, kind: str, name: str, uid: str) -> Owner:
    return Owner(api_version=sys.intern(api_version), kind=sys.intern(kind), name=name, uid=uid)


def orphan_labels(document: object) -> Mapping[str, str]:
    """Return the labels of an object that has no controller reference, else none."""
    labels = mapping(document, "metadata", "labels")
    if not labels or owner_of(document):
        return _NO_LABELS
    return {sys.intern(key): shared_text(labels, key) for key in labels}


def expires_of(document: object) -> str:
    """Return the text of an object's expiry annotation, or an empty string."""
    return text(document, "metadata", "annotations", EXPIRES_ANNOTATION)[:_MAX_EXPIRES_LENGTH]


def is_finished(document: object) -> bool:
    """Return whether a pod has succeeded or failed, after which it claims nothing."""
    return text(document, "status", "phase") in FINISHED


def parse_pod(document: object, settings: Settings) -> Pod:
    """Parse a pod."""
    metadata = mapping(document, "metadata")
    spec = mapping(document, "spec")
    namespace = shared_text(metadata, "namespace")
    annotations = mapping(metadata, "annotations")
    requests, requested_mbps = _requests(spec)
    priority = spec.get("priority")
    return Pod(
        uid=text(metadata, "uid"),
        version=text(metadata, "resourceVersion"),
        namespace=namespace,
        name=text(metadata, "name"),
        owner=owner_of(document),
        node=shared_text(spec, "nodeName"),
        nominated_node="" if text(spec, "nodeName") else shared_text(document, "status", "nominatedNodeName"),
        priority=priority if isinstance(priority, int) else 0,
        may_preempt=text(spec, "preemptionPolicy") != "Never",
        gates=tuple(text(gate, "name") for gate in sequence(spec, "schedulingGates")),
        claim=claim_of(document, namespace, settings),
        requested_mbps=requested_mbps,
        requests=requests,
        constraints=constraints_of(spec, with_node_name=False),
        created_s=parse_time(metadata.get("creationTimestamp")) or 0.0,
        expires=expires_of(document),
        labels=orphan_labels(document),
        deletion_s=parse_time(metadata.get("deletionTimestamp")) or 0.0,
        is_terminating=metadata.get("deletionTimestamp") is not None,
        is_running=text(document, "status", "phase") == "Running",
        is_static=is_static(annotations),
        is_evictable=allows_eviction(annotations),
        has_other_constraints=_has_other_constraints(spec),
        addresses=tuple(text(pod_ip, "ip") for pod_ip in sequence(document, "status", "podIPs")[:2]),
    )


def _has_other_constraints(spec: object) -> bool:
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    containers = (*sequence(spec, "containers"), *sequence(spec, "initContainers"))
    return (
        any(sequence(spec, "affinity", kind, required) for kind in ("podAffinity", "podAntiAffinity"))
        or any(
            dig(constraint, "whenUnsatisfiable") == "DoNotSchedule"
            for constraint in sequence(spec, "topologySpreadConstraints")
        )
        or any(dig(volume, "persistentVolumeClaim") for volume in sequence(spec, "volumes"))
        or any(dig(port, "hostPort") for container in containers for port in sequence(container, "ports"))
        or bool(sequence(spec, "resourceClaims"))
    )


def parse_node(document: object) -> Node:
    """Parse a Node."""
    metadata = mapping(document, "metadata")
    status = mapping(document, "status")
    conditions = {
        text(condition, "type"): text(condition, "status") for condition in sequence(status, "conditions")
    }
    labels = mapping(metadata, "labels")
    annotated_bps, annotation_error = _annotated_total(dig(metadata, "annotations", BANDWIDTH_KEY))
    return Node(
        uid=text(metadata, "uid"),
        version=text(metadata, "resourceVersion"),
        name=shared_text(metadata, "name"),
        labels={sys.intern(key): shared_text(labels, key) for key in labels},
        taints=taints_of(dig(document, "spec")),
        is_ready=conditions.get("Ready") == "True",
        is_unschedulable=dig(document, "spec", "unschedulable") is True,
        annotated_bps=annotated_bps,
        annotation_error=annotation_error,
        capacity_mbps=_offers(mapping(status, "capacity")),
        allocatable_mbps=_offers(mapping(status, "allocatable")),
        allocatable=dict(_thousandths(mapping(status, "allocatable"))),
        created_s=parse_time(metadata.get("creationTimestamp")) or 0.0,
    )


def parse_namespace(document: object) -> Namespace:
    """Parse a Namespace."""
    metadata = mapping(document, "metadata")
    project = dig(metadata, "labels", PROJECT_LABEL)
    return Namespace(
        uid=text(metadata, "uid"),
        version=text(metadata, "resourceVersion"),
        name=shared_text(metadata, "name"),
        project=project if isinstance(project, str) else None,
        is_terminating=metadata.get("deletionTimestamp") is not None,
    )


def parse_load(document: object) -> NodeLoad | None:
    """Parse an agent's Lease. Return None if it holds no valid report."""
    load = decode_load(text(document, "metadata", "annotations", LOAD_ANNOTATION))
    renewed_s = parse_time(dig(document, "spec", "renewTime"))
    if load is None or renewed_s is None:
        return None
    return NodeLoad(name=shared_text(document, "metadata", "name"), renewed_s=renewed_s, load=load)


def _annotated_total(value: object) -> tuple[int | None, str]:
    try:
        return None if value is None else parse_total(value), ""
    except Rejected as problem:
        return None, problem.message


def _offers(resources: Mapping[str, object]) -> PerDirection[int | None]:
    return MBPS.map(lambda name: math.ceil(quantity(resources[name])) if name in resources else None)


def _thousandths(resources: Mapping[str, object]) -> Counter[str]:
    return Counter({sys.intern(name): _milli(str(value)[:128]) for name, value in resources.items()})


@lru_cache(maxsize=4096)
def _milli(value: str) -> int:
    return math.ceil(quantity(value) * 1000)


def _requests(spec: object) -> tuple[Mapping[str, int], PerDirection[int]]:
    relevant = (
        [mapping(container, "resources", "requests") for container in sequence(spec, "containers")],
        [
            (mapping(container, "resources", "requests"), dig(container, "restartPolicy") == "Always")
            for container in sequence(spec, "initContainers")
        ],
        mapping(spec, "resources", "requests"),
        mapping(spec, "overhead"),
    )
    encoded = json.dumps(relevant)
    return _sum_requests(encoded) if len(encoded) < 4096 else _sum_requests.__wrapped__(encoded)


@lru_cache(maxsize=1024)
def _sum_requests(encoded: str) -> tuple[Mapping[str, int], PerDirection[int]]:
    """Sum as the scheduler does: the larger of the running containers and of any init container with its sidecars."""
    containers, init_containers, pod_level, overhead = json.loads(encoded)
    running: Counter[str] = Counter()
    peak: Counter[str] = Counter()
    for requests, is_sidecar in init_containers:
        for name, amount in _thousandths(requests).items():
            peak[name] = max(peak[name], running[name] + amount)
            running[name] += amount if is_sidecar else 0
    for requests in containers:
        running.update(_thousandths(requests))  # Unlike `+=`, this does not visit the other resources.
    total = Counter({**(running | peak), **_thousandths(pod_level)}) + _thousandths(overhead)
    return dict(total), MBPS.map(lambda name: -(-total[name] // 1000))
