"""Work out by how much a write raises the charges of a project."""

from __future__ import annotations

import time
from collections import Counter
from dataclasses import dataclass, field, replace

from netqos.cluster.model.documents import dig, text
from netqos.cluster.model.kinds import Defaults, parse_project
from netqos.cluster.model.records import Pod, parse_pod
from netqos.cluster.model.resources import CRON_JOBS, DAEMON_SETS, HPAS, JOBS
from netqos.cluster.model.review import Review
from netqos.cluster.model.workloads import (
    Autoscaler,
    Workload,
    WorkloadKind,
    parse_autoscaler,
    parse_workload,
)
from netqos.cluster.quota.accounts import ProjectQuotas, by_namespace, members
from netqos.cluster.quota.charges import (
    Charge,
    namespace_usage,
    parent_of,
    planned_pods,
    planned_usage,
    usage_of,
)
from netqos.cluster.quota.children import Children
from netqos.cluster.quota.lifetime import check_expiry
from netqos.cluster.state.context import Context

_READ_S = 3.0
_UNSCALABLE = (DAEMON_SETS, JOBS, CRON_JOBS)


class Refusal(Exception):
    """A write that is refused whatever the ledgers hold."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """An object's charge before and after a write."""

    old: Charge = field(default_factory=Counter)
    new: Charge = field(default_factory=Counter)
    note: str = ""
    """Explains the charge in a refusal."""


class Changes:
    """Turns admission requests into changes. Its methods raise Refusal, or ApiError if a read fails."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._view = context.view
        self._children = Children(context)

    async def of_pod(self, review: Review, terms: ProjectQuotas) -> Change:
        """Charge a new pod unless it is free, and a changed pod its increase."""
        settings = self._context.settings
        pod = parse_pod(review.new, settings)
        old = parse_pod(review.old, settings) if review.old else None
        _refuse(terms.check_claim(pod.claim, old.claim if old else None))
        if old is None and await self._children.is_free(pod, review.user):
            _refuse(await self._children.admit(pod, terms, is_dry_run=review.is_dry_run))
            return Change()
        _refuse(check_expiry(pod, old, terms, time.time()))
        if old is not None and text(review.new, "status", "phase") in {"Succeeded", "Failed"}:
            return Change()
        if old is None or self._is_released(pod, old):
            return Change(new=usage_of(pod.claim, terms.defaults))
        return Change(old=usage_of(old.claim, terms.defaults), new=usage_of(pod.claim, terms.defaults))

    async def of_workload(self, review: Review, kind: WorkloadKind, terms: ProjectQuotas) -> Change:
        """Charge a workload the increase of its worst case, unless its controller writes it for its owner."""
        settings = self._context.settings
        new = parse_workload(review.new, kind, settings)
        old = parse_workload(review.old, kind, settings) if review.old else None
        if await self._children.is_free(new, review.user):
            return Change()
        before = {part.template_path: part.claim for part in old.parts} if old else {}
        for part in new.parts:
            claim = before.get(part.template_path)
            claim = claim.with_defaults(terms.defaults) if claim else None
            _refuse(terms.check_claim(part.claim.with_defaults(terms.defaults), claim))
        _refuse(check_expiry(new, old, terms, time.time()))
        return await self._compare(None if old is None or self._is_released(new, old) else old, new, terms)

    async def of_scale(self, review: Review, kind: WorkloadKind, terms: ProjectQuotas) -> Change:
        """Charge the parent of a Scale, which has the replica count but no template."""
        before, after = (dig(scale, "spec", "replicas") or 0 for scale in (review.old, review.new))
        if after <= before:
            return Change()
        parent = await self._read(kind, review.namespace, review.name)
        if parent is None or not parent.parts:
            return Change()
        first, *rest = parent.parts
        old, new = (replace(parent, parts=(replace(first, replicas=n), *rest)) for n in (before, after))
        return await self._compare(old, new, terms)

    async def of_autoscaler(self, review: Review, terms: ProjectQuotas) -> Change:
        """Charge the target of an HPA the increase of its largest replica count."""
        new = parse_autoscaler(review.new)
        old = parse_autoscaler(review.old) if review.old else None
        is_same_target = old is not None and _target(old) == _target(new)
        if old is not None and is_same_target and new.max_replicas <= old.max_replicas:
            return Change()
        for kind in self._view.kinds:
            if kind.resource.group != new.target_group or kind.resource.kind not in {new.target_kind, ""}:
                continue
            target = await self._read(kind, new.namespace, new.target_name)
            if target is not None and target.kind == new.target_kind:
                others = [each for each in await self._autoscalers(target) if each.uid != new.uid]
                before = [*others, old] if old is not None and is_same_target else others
                return Change(
                    old=planned_usage(self._view, target, terms.defaults, before),
                    new=planned_usage(self._view, target, terms.defaults, [*others, new]),
                    note=f"{target.kind} {target.name} is charged for maxReplicas and its surge",
                )
        return Change()

    def of_defaults(self, review: Review, terms: ProjectQuotas) -> Change:
        """Charge a project for new defaults, which change the claim of every template that relies on them."""
        old = parse_project(review.old).spec
        if old is None or old.defaults == terms.defaults:
            return Change()
        change = Change(note="the defaults apply to every template that sets no value of its own")
        workloads = by_namespace(self._view.all_workloads())
        for namespace in members(self._context).get(terms.project, ()):
            for workload in workloads[namespace]:
                self._check_defaults(workload, old.defaults, terms)
            change.old.update(namespace_usage(self._view, namespace, workloads[namespace], old.defaults))
            change.new.update(namespace_usage(self._view, namespace, workloads[namespace], terms.defaults))
        return change

    def _check_defaults(self, workload: Workload, old: Defaults, terms: ProjectQuotas) -> None:
        """Refuse defaults under which a workload's next pod would be refused."""
        if workload.is_stopped or workload.is_terminating or parent_of(self._view, workload) is not None:
            return
        for part in workload.parts:
            before, after = (part.claim.with_defaults(each) for each in (old, terms.defaults))
            if refusal := terms.check_claim(after, before):
                raise Refusal(
                    f"{workload.kind} {workload.namespace}/{workload.name} relies on spec.defaults, and would "
                    f"get no new pods: {refusal}"
                )

    def _is_released(self, new: Pod | Workload, old: Pod | Workload) -> bool:
        """Tell whether a child leaves an owner that will replace it, as a relabelled pod does."""
        parent = parent_of(self._view, old)
        has_left = parent is not None and (new.owner is None or new.owner.uid != parent.uid)
        return has_left and parent is not None and not parent.is_terminating and not new.is_terminating

    async def _compare(self, old: Workload | None, new: Workload, terms: ProjectQuotas) -> Change:
        if old is not None and (old.parts, old.max_surge, old.is_stopped) == (
            new.parts,
            new.max_surge,
            new.is_stopped,
        ):
            return Change()
        autoscalers = await self._autoscalers(new)
        pods = sum(count for _, count in planned_pods(self._view, new, terms.defaults, autoscalers))
        causes = {"its autoscaler's maxReplicas": autoscalers, "a rollout's surge": new.max_surge}
        why = " and ".join(cause for cause, applies in causes.items() if applies) or "all running at once"
        return Change(
            old=planned_usage(self._view, old, terms.defaults, autoscalers) if old else Counter(),
            new=planned_usage(self._view, new, terms.defaults, autoscalers),
            note=f"{new.kind} {new.name} is charged for {pods} {'pod' if pods == 1 else 'pods'}, with {why}",
        )

    async def _autoscalers(self, workload: Workload) -> list[Autoscaler]:
        """Read a workload's HPAs. The watch may lack one that the same `kubectl apply` has just created."""
        if workload.resource in _UNSCALABLE:
            return []
        documents = await self._context.home.list(HPAS.path(namespace=workload.namespace), timeout_s=_READ_S)
        found = (parse_autoscaler(document) for document in documents)
        return [each for each in found if _target(each) == (workload.kind, workload.name)]

    async def _read(self, kind: WorkloadKind, namespace: str, name: str) -> Workload | None:
        document = await self._context.home.find(kind.resource.path(name, namespace), timeout_s=_READ_S)
        return parse_workload(document, kind, self._context.settings) if document else None


def _target(autoscaler: Autoscaler) -> tuple[str, str]:
    return autoscaler.target_kind, autoscaler.target_name


def _refuse(refusal: str | None) -> None:
    if refusal:
        raise Refusal(refusal)
