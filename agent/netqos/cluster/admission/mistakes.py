"""Warn about metadata that is valid but has no effect, and that the agent never sees or reports. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import chain, islice

from netqos.cluster.model.claims import claim_of, to_mbps
from netqos.cluster.model.documents import Json, count, dig, mapping, parse_time, sequence, text
from netqos.cluster.model.keys import (
    EVICT_ANNOTATION,
    EXPIRES_ANNOTATION,
    GROUP_ANNOTATION,
    MBPS,
    POD_LABELS,
)
from netqos.cluster.model.records import expires_of, owner_of, parse_pod
from netqos.cluster.model.resources import PODS
from netqos.cluster.model.review import Review
from netqos.cluster.model.workloads import WorkloadKind
from netqos.kube.pods import ANNOTATIONS
from netqos.model.levels import Direction
from netqos.model.texts import format_value
from netqos.parsing.issues import Path, path_text
from netqos.settings.values import Settings

_POD_KEYS = (*ANNOTATIONS, GROUP_ANNOTATION, EVICT_ANNOTATION)
_MAX_DEPTH = 10
_MAX_VISITS = 20_000


def find_mistakes(review: Review, kind: WorkloadKind | None, settings: Settings, now_s: float) -> list[str]:
    """Return the warnings that the write of a pod, or of a workload of `kind`, adds."""
    if review.subresource:
        return []
    expired = _added(lambda document: _past_expiry(document, now_s), review)
    if review.is_for(PODS):
        return [*_added(_in_pod, review), *_stale_requests(review, settings), *expired]
    return [] if kind is None else [*_added(lambda document: _in_workload(document, kind), review), *expired]


def _added(find: Callable[[Json], Iterator[str]], review: Review) -> list[str]:
    known = set(find(review.old))
    return [warning for warning in find(review.new) if warning not in known]


def _in_pod(pod: Json) -> Iterator[str]:
    annotations, labels = (mapping(pod, "metadata", field) for field in ("annotations", "labels"))
    for key in _POD_KEYS:
        # The agent reports its own keys as labels, but not once a project's default has added the annotation.
        is_reported = key in ANNOTATIONS and key not in annotations
        if key in labels and labels[key] != annotations.get(key) and not is_reported:
            yield f"label {key} is ignored (make it an annotation)"
    evict = annotations.get(EVICT_ANNOTATION, "true")
    if str(evict).lower() not in {"true", "false"}:
        yield (
            f"annotation {EVICT_ANNOTATION}: {format_value(evict)} is ignored, so the pod may be evicted "
            '(write "false" to exempt it)'
        )


def _in_workload(workload: Json, kind: WorkloadKind) -> Iterator[str]:
    if owner_of(workload) is not None:
        return  # Its controller copies the metadata from the owner, whose author was warned.
    if workload and kind.resource.is_declared:
        yield from _in_declaration(workload, kind)
    for path, template in kind.templates(workload):
        where = path_text(path)
        yield from (f"{where}: {warning}" for warning in _in_pod(template))
        if expires_of(template) and not expires_of(workload):
            yield (
                f"{where}: annotation {EXPIRES_ANNOTATION} is ignored in a template "
                "(move it to the workload's metadata.annotations)"
            )
        for field, keys in (("annotations", _POD_KEYS), ("labels", POD_LABELS)):
            for key in keys:
                if key in mapping(workload, "metadata", field).keys() - mapping(template, "metadata", field):
                    yield (
                        f"{field[:-1]} {key} is on the workload, so its pods do not get it "
                        f"(move it to {where}.metadata.{field})"
                    )


def _in_declaration(workload: Json, kind: WorkloadKind) -> Iterator[str]:
    """Warn where the declared paths miss the object's contents. A declared part may rightly be absent."""
    hint = "ask an administrator to check controller.customKinds"
    parts = list(kind.parts_in(workload))
    declared = {part.template for part in parts}
    missed = [path for path in _template_paths(dig(workload, "spec")) if path not in declared]
    for path in missed:
        yield f"{path_text(path)} is not a declared pod template, so it is neither checked nor charged ({hint})"
    if not missed and not parts:
        yield f"the object has none of the declared pod templates, so it is neither checked nor charged ({hint})"
    for part in parts:
        if not mapping(workload, *part.template) or count(workload, *part.replicas) is not None:
            continue
        where = path_text(part.template)
        beside = (*part.template[:-1], "replicas")
        if part.replicas and (given := dig(workload, *part.replicas)) is not None:
            yield f"{path_text(part.replicas)} is {format_value(given)}, so {where} counts as one pod (write a number)"
        elif (count(workload, *beside) or 0) > 1 and all(
            beside != other.replicas for other in (*kind.parts, *parts)
        ):
            yield f"{path_text(beside)} is not a declared number of pods, so {where} counts as one pod ({hint})"
        elif part.replicas and dig(workload, *part.replicas[:-1]) is None:
            yield f"the declared path {path_text(part.replicas)} is absent, so {where} counts as one pod ({hint})"


def _template_paths(spec: object) -> Iterator[Path]:
    """Yield the paths of the pod templates in nested maps and lists, in a bounded breadth-first search."""
    queue: list[tuple[Path, object]] = [(("spec",), spec)]
    for path, value in queue:
        if sequence(value, "spec", "containers"):
            yield path
        elif len(path) < _MAX_DEPTH:
            children: Iterator[tuple[str | int, object]] = chain(
                mapping(value).items(), enumerate(sequence(value))
            )
            queue += [((*path, step), child) for step, child in islice(children, _MAX_VISITS - len(queue))]


def _past_expiry(document: Json, now_s: float) -> Iterator[str]:
    at_s = parse_time(expires_of(document))
    if at_s is not None and at_s <= now_s:
        yield (
            f"annotation {EXPIRES_ANNOTATION}: {format_value(expires_of(document))} is in the past, so a "
            "NetworkQuota reports this object as expired, or with onExpiry: Delete deletes it (set a later time)"
        )


def _stale_requests(review: Review, settings: Settings) -> Iterator[str]:
    """Warn if the limit of an unscheduled pod changes, because its requests are immutable."""
    if not review.old or text(review.new, "spec", "nodeName"):
        return
    requests = parse_pod(review.new, settings).requested_mbps
    new, old = (claim_of(pod, review.namespace, settings).limit_bps for pod in (review.new, review.old))
    for direction in Direction:
        requested = requests[direction]
        if requested and new[direction] != old[direction] and to_mbps(new[direction]) != requested:
            yield (
                f"the pod still requests {requested} of {MBPS[direction]}, so the scheduler ignores its new "
                f"{direction.pod_word} limit (recreate the pod)"
            )
