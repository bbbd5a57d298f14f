"""Compute the changes to a new pod: its project's defaults, bandwidth requests, spreading and gate. No I/O.

Each step returns a new document and leaves its own result unchanged, because the API server calls the webhook again
after another webhook has changed the pod.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from netqos.cluster.model.claims import Claim, claim_of, to_mbps
from netqos.cluster.model.documents import Json, dig, mapping, sequence
from netqos.cluster.model.keys import GROUP_ANNOTATION, HEAVY_LABEL, MBPS, PROTECTED_TAINT
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.limit_ranges import ResourceFields, unset_fields
from netqos.cluster.model.selectors import tolerations_of
from netqos.koordinator.annotations import BANDWIDTHS, L2_NOT_GRANTED, NET_QOS_CLASS
from netqos.model.inputs import KubernetesQos
from netqos.model.levels import Direction
from netqos.model.quantities import format_bandwidth, parse_limit
from netqos.settings.values import Settings

ANY = "*"
"""The grant, or default, that stands for every value of the protected taint."""

NO_DEFAULTS = Defaults()

SPREAD_TERM: Json = {
    "weight": 100,
    "podAffinityTerm": {
        "labelSelector": {"matchLabels": {HEAVY_LABEL: "true"}},
        "namespaceSelector": {},
        "topologyKey": "kubernetes.io/hostname",
    },
}

_PREFERRED = ("spec", "affinity", "podAntiAffinity", "preferredDuringSchedulingIgnoredDuringExecution")
_CONTAINER_LISTS = ("containers", "initContainers")
_PATCHED = (
    ("metadata", "annotations"),
    ("metadata", "labels"),
    ("spec", "tolerations"),
    ("spec", "affinity"),
    ("spec", "schedulingGates"),
)


def with_defaults(pod: Json, defaults: Defaults, namespace: str, settings: Settings) -> Json:
    """Add each default to a pod or template that says nothing on the matter, except a forbidden level.

    Without a grant of L2, every pod is exempted from `policy.batchPods`. Even one that matches no selector today may
    match a later one, and the controller may not edit a running pod.
    """
    if defaults == NO_DEFAULTS:
        return pod
    if not defaults.grants_l2:
        pod = _set(pod, ("metadata", "annotations", L2_NOT_GRANTED), "true")
    lacking = claim_of(pod, namespace, settings).lacking(defaults)
    added: dict[str, str] = {}
    if lacking.level is not None:
        added[NET_QOS_CLASS] = lacking.level.name.lower()
    for direction, bps in ((Direction.TX, lacking.egress), (Direction.RX, lacking.ingress)):
        if bps:
            added[BANDWIDTHS.format(domain="koordinator.sh", word=direction.pod_word)] = _exact(bps)
    if lacking.group:
        added[GROUP_ANNOTATION] = lacking.group
    if added:
        pod = _set(pod, ("metadata", "annotations"), mapping(pod, "metadata", "annotations") | added)
    is_tolerating = any(
        toleration.key == PROTECTED_TAINT for toleration in tolerations_of(mapping(pod, "spec"))
    )
    if defaults.tolerations and not is_tolerating:
        tolerations = [*sequence(pod, "spec", "tolerations"), *map(_toleration, defaults.tolerations)]
        pod = _set(pod, ("spec", "tolerations"), tolerations)
    return pod


def defaults_for_update(defaults: Defaults, *, stored: Claim, updated: Claim) -> Defaults:
    """Return the defaults that replace a level, limit or group which an update drops.

    A pod that never had one gets none, or an unrelated edit would change how it is shaped. For the same reason,
    a pod is newly exempted from `policy.batchPods` only by the update that would move it to L2.
    """
    begins_to_match = stored.unmatched_level is None and updated.unmatched_level is not None
    if not stored.is_batch_exempt and not begins_to_match:
        defaults = replace(defaults, grants_l2=True)
    never_set = stored.lacking(defaults)
    return replace(
        defaults,
        level=defaults.level if never_set.level is None else None,
        egress=defaults.egress if never_set.egress is None else None,
        ingress=defaults.ingress if never_set.ingress is None else None,
        group=defaults.group if never_set.group is None else None,
        tolerations=(),
    )


def with_requests(pod: Json, claim: Claim | None) -> Json:
    """Make the first container request the claim in Mbit/s, and remove all other bandwidth requests.

    Other values are removed because they would take a node's bandwidth without being charged to a quota.
    """
    bps = {} if claim is None else {MBPS[direction]: claim.limit_bps[direction] for direction in Direction}
    amounts = {name: str(to_mbps(value)) for name, value in bps.items() if value}
    for key in _CONTAINER_LISTS:
        containers = [
            _with_amounts(container, amounts if (key, index) == ("containers", 0) else {})
            for index, container in enumerate(sequence(pod, "spec", key))
        ]
        if containers:
            pod = _set(pod, ("spec", key), containers)
    return pod


def with_spreading(pod: Json, *, is_scheduled: bool) -> Json:
    """Label a pod as heavy. If the scheduler chooses its node, make it prefer one without other heavy pods."""
    pod = _set(pod, ("metadata", "labels", HEAVY_LABEL), "true")
    terms = sequence(pod, *_PREFERRED)
    return _set(pod, _PREFERRED, [*terms, SPREAD_TERM]) if is_scheduled and SPREAD_TERM not in terms else pod


def with_earlier_additions(pod: Json, stored: Json) -> Json:
    """Put the requests, tolerations and anti-affinity that this module added to a stored pod back into an update.

    A client that does not know of them replaces their list or map, and the API server refuses to remove any.
    """
    pod = _with_earlier_requests(pod, stored)
    tolerations = sequence(pod, "spec", "tolerations")
    present = set(tolerations_of(mapping(pod, "spec")))
    earlier = zip(
        sequence(stored, "spec", "tolerations"), tolerations_of(mapping(stored, "spec")), strict=True
    )
    lost = [
        document
        for document, toleration in earlier
        if toleration.key == PROTECTED_TAINT and toleration not in present
    ]
    if lost:
        pod = _set(pod, ("spec", "tolerations"), [*tolerations, *lost])
    terms = sequence(stored, *_PREFERRED)
    if SPREAD_TERM in terms and sequence(pod, *_PREFERRED) == [term for term in terms if term != SPREAD_TERM]:
        pod = _set(pod, _PREFERRED, terms)
    return pod


def _with_earlier_requests(pod: Json, stored: Json) -> Json:
    containers, earlier = (sequence(version, "spec", "containers") for version in (pod, stored))
    if not containers or not earlier:
        return pod
    first = mapping(containers[0])
    for kind in ("requests", "limits"):
        present, before = (mapping(container, "resources", kind) for container in (first, earlier[0]))
        if lost := {
            name: before[name] for name in (MBPS.tx, MBPS.rx) if name in before and name not in present
        }:
            first = _set(first, ("resources", kind), present | lost)
            pod = _set(pod, ("spec", "containers"), [first, *containers[1:]])
    return pod


def with_limit_ranges(template: Json, defaulted: ResourceFields) -> Json:
    """Give a BestEffort template the QoS class that its pods have after the defaults of LimitRanges."""
    is_raised = defaulted and defaulted & unset_fields(template)
    return _set(template, ("status", "qosClass"), KubernetesQos.BURSTABLE.value) if is_raised else template


def with_gate(pod: Json, name: str) -> Json:
    """Add a scheduling gate."""
    gates = sequence(pod, "spec", "schedulingGates")
    gate = {"name": name}
    return pod if gate in gates else _set(pod, ("spec", "schedulingGates"), [*gates, gate])


def json_patch(before: Json, after: Json) -> Iterator[Json]:
    """Yield the operations that turn `before` into the result of this module's steps."""
    for section in ("metadata", "spec"):
        if section in after and not isinstance(before.get(section), dict):
            yield {"op": "add", "path": f"/{section}", "value": {}}
    for path in _PATCHED:
        if dig(before, *path) != dig(after, *path):
            yield {"op": "add", "path": "/".join(("", *path)), "value": dig(after, *path)}
    for key in _CONTAINER_LISTS:
        pairs = zip(sequence(before, "spec", key), sequence(after, "spec", key), strict=True)
        for index, (old, new) in enumerate(pairs):
            if old != new:
                yield {"op": "add", "path": f"/spec/{key}/{index}/resources", "value": new["resources"]}


def _with_amounts(container: object, amounts: dict[str, str]) -> object:
    if not isinstance(container, dict):
        return container
    for kind in ("requests", "limits"):
        present = mapping(container, "resources", kind)
        desired = {name: value for name, value in present.items() if name not in {MBPS.tx, MBPS.rx}} | amounts
        if desired != present:
            container = _set(container, ("resources", kind), desired)
    return container


def _toleration(value: str) -> Json:
    match = {"operator": "Exists"} if value == ANY else {"operator": "Equal", "value": value}
    return {"key": PROTECTED_TAINT, **match, "effect": "NoSchedule"}


def _exact(bps: int) -> str:
    short = format_bandwidth(bps)
    return short if parse_limit(short) == bps else str(bps)


def _set(document: Json, path: tuple[str, ...], value: object) -> Json:
    """Return a copy of the document with `value` at `path`. Untouched branches are shared."""
    key = path[0]
    rest = path[1:]
    return {**document, key: _set(mapping(document, key), rest, value) if rest else value}
