"""Refuse a pod or workload with more entries than a review can read in a fraction of a second. No I/O.

The cost of a review is linear, but the API server takes objects with 100,000 tolerations.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import accumulate

from netqos.cluster.admission.review import Verdict
from netqos.cluster.model.documents import Json, mapping, sequence
from netqos.cluster.model.workloads import WorkloadKind

MAX_ENTRIES = 2000

_LISTED_TEMPLATE = 10
"""The entries that a template in a list counts as, because each is judged like a pod."""

_NODE_TERMS = (
    "affinity",
    "nodeAffinity",
    "requiredDuringSchedulingIgnoredDuringExecution",
    "nodeSelectorTerms",
)


def refuse_oversized(new: Json, old: Json, kind: WorkloadKind | None) -> Verdict | None:
    """Refuse a pod, or a workload of `kind`, with more than `MAX_ENTRIES` entries that are costly to read.

    A stored object that already has more may keep them.
    """
    allowed = max(MAX_ENTRIES, sum(_all_sizes(old, kind)))
    if all(total <= allowed for total in accumulate(_all_sizes(new, kind))):
        return None
    refusal = (
        f"the object has more than {MAX_ENTRIES} containers, resources, tolerations, selector requirements, "
        f"scheduling gates and owners together; a pod template in a list counts as {_LISTED_TEMPLATE} (remove some)"
    )
    return Verdict(refusals=(refusal,))


def _all_sizes(document: Json, kind: WorkloadKind | None) -> Iterator[int]:
    yield from _own_sizes(document)
    for path, pod in [((), document)] if kind is None else kind.templates(document):
        if any(isinstance(step, int) for step in path):
            yield _LISTED_TEMPLATE
        yield from _sizes(mapping(pod, "spec"))


def _own_sizes(document: Json) -> Iterator[int]:
    selector = mapping(document, "spec", "selector")
    yield len(sequence(document, "metadata", "ownerReferences"))
    yield from map(len, (selector, mapping(selector, "matchLabels"), sequence(selector, "matchExpressions")))


def _sizes(spec: Json) -> Iterator[int]:
    """Yield each list's length before those of its items, so that a long list is never walked."""
    containers = [*sequence(spec, "containers"), *sequence(spec, "initContainers")]
    terms = sequence(spec, *_NODE_TERMS)
    yield from map(len, (containers, terms, sequence(spec, "tolerations"), sequence(spec, "schedulingGates")))
    yield from (len(mapping(spec, key)) for key in ("nodeSelector", "overhead"))
    for holder in (spec, *containers):
        yield max(len(mapping(holder, "resources", key)) for key in ("requests", "limits"))
    for term in terms:
        yield len(sequence(term, "matchExpressions")) + len(sequence(term, "matchFields"))
