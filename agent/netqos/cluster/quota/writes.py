"""Read from a review which pod or workload it changes, and refuse what no room in a quota could allow."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from netqos.cluster.api.client import ApiError
from netqos.cluster.model.documents import count
from netqos.cluster.model.owners import Record
from netqos.cluster.model.records import is_finished, parse_pod
from netqos.cluster.model.resources import HPAS, JOBS, PODS, Resource
from netqos.cluster.model.review import Review, unchecked
from netqos.cluster.model.workloads import (
    Autoscaler,
    Workload,
    WorkloadKind,
    parse_autoscaler,
    parse_workload,
)
from netqos.cluster.quota.charges import charge_of
from netqos.cluster.quota.lifetime import check_expiry, check_expiry_move
from netqos.cluster.quota.project_quotas import ProjectQuotas
from netqos.cluster.state.context import Context
from netqos.cluster.state.view import View

_READ_S = 3.0
_OWNER_LAG_S = 2.0
"""How long to wait for the watch to deliver an owner that its controller has already seen."""

_FIRST_POLL_S = 0.02


class Refusal(Exception):
    """A write that is refused whatever the ledgers hold."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Write:
    """A pod or workload before and after a request. `old` is None for a creation."""

    old: Record | None
    new: Record
    is_by_controller: bool = False
    """Whether a trusted controller writes the object for an owner."""
    old_autoscalers: Sequence[Autoscaler] | None = None
    new_autoscalers: Sequence[Autoscaler] | None = None
    """The workload's HPAs; None stands for those in the view."""


async def read_write(context: Context, review: Review, quotas: ProjectQuotas) -> Write | None:
    """Return None for a request that cannot raise a charge. Raise Refusal, or ApiError if a read fails."""
    if review.is_for(PODS):
        return await _of_pod(context, review, quotas) if review.subresource in {"", "status"} else None
    if review.is_for(HPAS):
        return None if review.subresource else await _of_autoscaler(context, review)
    kind = next((known for known in context.view.kinds if review.is_for(known.resource)), None)
    if kind is not None and review.subresource == "scale":
        return await _of_scale(context, review, kind)
    return None if kind is None or review.subresource else await _of_workload(context, review, kind, quotas)


def is_standalone(view: View, write: Write) -> bool:
    """Return whether a write creates an object that neither has a charged owner nor is made to adopt others.

    A workflow engine's pods and Jobs are such objects. A Job has a selector, but one that Kubernetes generates.
    """
    new = write.new
    is_adopter = isinstance(new, Workload) and new.selector is not None and new.resource != JOBS
    return write.old is None and not is_adopter and not _has_watched_owner(view, new)


def _has_watched_owner(view: View, record: Record) -> bool:
    owner = record.owner
    if owner is None:
        return False
    group = owner.api_version.rpartition("/")[0]
    return any(kind.resource.group == group and kind.resource.kind in {owner.kind, ""} for kind in view.kinds)


async def wait_until(is_done: Callable[[], bool], timeout_s: float) -> bool:
    """Poll the view at growing intervals. Return whether the condition was met."""
    end_s, pause_s = time.monotonic() + timeout_s, _FIRST_POLL_S
    while not is_done():
        if (left_s := end_s - time.monotonic()) <= 0:
            return False
        await asyncio.sleep(min(pause_s, left_s))
        pause_s *= 2
    return True


def unreadable(kind: Resource) -> str:
    """Word the refusal of a write that could raise the charge of a declared kind which cannot be read."""
    return unchecked(
        f"it cannot read {kind.full_name}, so the growth of that kind is refused; "
        "ask an administrator to check the Event KindUnreadable"
    )


def refuse(refusal: str | None) -> None:
    """Raise a refusal, if there is one."""
    if refusal:
        raise Refusal(refusal)


async def _of_pod(context: Context, review: Review, quotas: ProjectQuotas) -> Write | None:
    new = parse_pod(review.new, context.settings)
    old = parse_pod(review.old, context.settings) if review.old else None
    refuse(quotas.check_claim(new.claim, old.claim if old else None))
    write = await _checked(context, review, quotas, Write(old=old, new=new))
    if old is None:
        return write
    is_moved = (new.owner, new.labels) != (old.owner, old.labels)
    is_raised = charge_of(new.claim, quotas.defaults) - charge_of(old.claim, quotas.defaults)
    return write if (is_moved or is_raised) and not is_finished(review.new) else None


async def _of_workload(
    context: Context, review: Review, kind: WorkloadKind, quotas: ProjectQuotas
) -> Write | None:
    new = parse_workload(review.new, kind, context.settings)
    old = parse_workload(review.old, kind, context.settings) if review.old else None
    write = await _checked(context, review, quotas, Write(old=old, new=new))
    if write.is_by_controller:
        return write  # Its templates were judged in its owner.
    defaulted = context.view.defaulted_fields(new.namespace)
    before = {
        part.template_path: part.pod_claim(quotas.defaults, defaulted) for part in (old.parts if old else ())
    }
    for part in new.parts:
        claim = part.pod_claim(quotas.defaults, defaulted)
        if claim not in before.values():  # A template can move within its list.
            refuse(quotas.check_claim(claim, before.get(part.template_path)))
    if old is not None and replace(old, expires=new.expires, version=new.version) == new:
        return None
    autoscalers = await _autoscalers(context, new)
    return replace(write, old_autoscalers=autoscalers, new_autoscalers=autoscalers)


async def _checked(context: Context, review: Review, quotas: ProjectQuotas, write: Write) -> Write:
    """Find out whether a controller writes for an owner, and judge the expiry of any other write."""
    view, new, old = context.view, write.new, write.old
    is_trusted = context.options.is_trusted(review.user)
    owner = new.owner
    if is_trusted and owner and _has_watched_owner(view, new) and not view.never_listed_kind_of(new):
        await wait_until(lambda: view.workload(owner.uid) is not None, _OWNER_LAG_S)
    is_child = view.top_owner(new) is not None
    # The garbage collector orphans the children of an owner that it may have removed already.
    is_orphaned = old is not None and old.owner is not None and new.owner is None
    if is_trusted and (is_child or is_orphaned):
        return replace(write, is_by_controller=True)
    refuse(check_expiry(new, old, quotas, time.time()))
    if old is not None and not is_child:
        refuse(check_expiry_move(new, old, quotas, time.time()))
    return write


async def _of_scale(context: Context, review: Review, kind: WorkloadKind) -> Write | None:
    """Read the parent of a Scale, which has the replica count but no template."""
    before, after = (count(scale, "spec", "replicas") or 0 for scale in (review.old, review.new))
    parent = await _read(context, kind, review.namespace, review.name) if after > before else None
    if parent is None or not parent.parts:
        return None
    old, new = parent.scaled_to(before), parent.scaled_to(after)
    autoscalers = await _autoscalers(context, parent)
    return Write(old=old, new=new, old_autoscalers=autoscalers, new_autoscalers=autoscalers)


async def _of_autoscaler(context: Context, review: Review) -> Write | None:
    """Read the target of an HPA, which is charged for the HPA's largest replica count."""
    new = parse_autoscaler(review.new)
    earlier = [parse_autoscaler(review.old)] if review.old else []
    earlier = [old for old in earlier if _target(old) == _target(new)]
    if any(all(new.most_replicas(n) <= old.most_replicas(n) for n in (0, 1)) for old in earlier):
        return None
    for kind in context.view.kinds:
        resource = context.view.served(kind.resource)
        if resource.group != new.target_group or resource.kind not in {new.target_kind, ""}:
            continue
        target = await _read(context, kind, new.namespace, new.target_name)
        if target is not None and new.scales(target):
            others = [hpa for hpa in await _autoscalers(context, target) if hpa.uid != new.uid]
            return Write(
                old=target, new=target, old_autoscalers=[*others, *earlier], new_autoscalers=[*others, new]
            )
    return None


async def _autoscalers(context: Context, workload: Workload) -> list[Autoscaler]:
    """Read a workload's HPAs. The watch may lack one that the same `kubectl apply` has just created."""
    if not workload.is_scalable:
        return []
    documents = await context.home.list(HPAS.path(namespace=workload.namespace), timeout_s=_READ_S)
    autoscalers = (parse_autoscaler(document) for document in documents)
    return [hpa for hpa in autoscalers if hpa.scales(workload)]


async def _read(context: Context, kind: WorkloadKind, namespace: str, name: str) -> Workload | None:
    path = context.view.served(kind.resource).path(name, namespace)
    try:
        document = await context.home.find(path, timeout_s=_READ_S)
    except ApiError:
        if kind.resource in context.view.kinds_failing_now():
            raise Refusal(unreadable(kind.resource)) from None
        raise
    return parse_workload(document, kind, context.settings) if document else None


def _target(autoscaler: Autoscaler) -> tuple[str, str, str]:
    return autoscaler.target_group, autoscaler.target_kind, autoscaler.target_name
