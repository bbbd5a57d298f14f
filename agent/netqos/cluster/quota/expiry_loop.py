"""The leader's loop that reports expired workloads, or warns and then deletes them."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import structlog

from netqos.cluster.api.client import ApiError
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import format_time
from netqos.cluster.model.keys import EXPIRES_ANNOTATION
from netqos.cluster.model.owners import Record
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import PODS
from netqos.cluster.quota.lifetime import Expiry, expiries, first_deletion
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.project_quotas import members, quotas_of
from netqos.cluster.state.context import Context
from netqos.cluster.state.skipping import skipping

_PERIOD_S = 60.0
_MIN_GAP_S = 5.0
_SETTLE_S = 5.0
"""A child this young may only look like a top owner, because the watch has not delivered its owner yet."""

_REPEAT_S = 50 * 60.0
"""The API server keeps an Event for an hour by default."""

_log = structlog.get_logger()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Warning:
    """The deletion that a stored Event has announced."""

    expiry: Expiry
    delete_s: float
    repeat_s: float


class ExpiryLoop:
    """Acts on the charged top owners for one term of leadership. A new leader warns again before it deletes."""

    def __init__(self, context: Context, clock: Callable[[], float] = time.time) -> None:
        self._context = context
        self._clock = clock
        self._warnings: dict[str, _Warning] = {}
        self._reported: dict[str, Expiry] = {}

    async def run_once(self) -> float:
        """Warn, report and delete where it is due. Return the time of the next step."""
        next_s = self._clock() + _PERIOD_S
        charged = list(self._charged())
        uids = {record.uid for record, _ in charged}
        self._warnings = {uid: warning for uid, warning in self._warnings.items() if uid in uids}
        self._reported = {uid: expiry for uid, expiry in self._reported.items() if uid in uids}
        for record, ends in charged:
            with skipping(self._context, record.ref, "lifetimes"):
                deletion = first_deletion(ends) if self._context.options.is_enforcing else None
                reported = [expiry for expiry in ends if deletion is None or expiry.at_s < deletion.at_s]
                next_s = min(
                    next_s, self._report(record, reported), await self._warn_or_delete(record, deletion)
                )
        return next_s

    def _report(self, record: Record, ends: list[Expiry]) -> float:
        expiry = min(ends, key=lambda end: end.at_s, default=None)
        if expiry is None or expiry.at_s > self._clock():
            return expiry.at_s if expiry else math.inf
        if self._reported.get(record.uid) != expiry:
            self._reported[record.uid] = expiry
            hint = f"delete it, or extend it with the annotation {EXPIRES_ANNOTATION}"
            self._context.events.emit(
                record.ref, "Expired", f"{_describe(expiry, 'ended')}; {hint}", is_warning=True
            )
        return math.inf

    async def _warn_or_delete(self, record: Record, expiry: Expiry | None) -> float:
        now_s, warning = self._clock(), self._warnings.get(record.uid)
        if warning is not None and warning.expiry != expiry:
            del self._warnings[record.uid]
            warning = None
        if expiry is None:
            return math.inf
        if warning is not None and now_s >= warning.delete_s:
            await self._delete(record, expiry)
            return math.inf
        due_s = warning.repeat_s if warning else expiry.at_s - expiry.notice_s
        if now_s >= due_s:
            announced_s = warning.delete_s if warning else now_s + expiry.notice_s
            if not await self._warn(record, expiry, announced_s):
                return now_s + _MIN_GAP_S
            # The notice runs from the moment at which the Event is stored.
            delete_s = warning.delete_s if warning else self._clock() + expiry.notice_s
            warning = _Warning(expiry=expiry, delete_s=delete_s, repeat_s=now_s + _REPEAT_S)
            self._warnings[record.uid] = warning
        return min(warning.delete_s, warning.repeat_s) if warning else due_s

    async def _warn(self, record: Record, expiry: Expiry, delete_s: float) -> bool:
        message = (
            f"{_describe(expiry, 'ends' if expiry.at_s > self._clock() else 'ended')}, and the {record.ref.kind} will "
            f"be deleted after {format_time(delete_s)}; "
            f"to keep it, set the annotation {EXPIRES_ANNOTATION} to a later time"
        )
        return await self._context.events.write(record.ref, "Expiring", message, is_warning=True)

    async def _delete(self, record: Record, expiry: Expiry) -> None:
        """Delete the version that expired, so that an extension made meanwhile wins."""
        context, view = self._context, self._context.view
        if not all(store.is_fresh for store in (view.projects, view.quotas, view.namespaces)):
            return
        resource = PODS if isinstance(record, Pod) else view.served(record.resource)
        options = {
            "propagationPolicy": "Background",
            "preconditions": {"uid": record.uid, "resourceVersion": record.version},
        }
        try:
            is_deleted = await context.home.delete(resource.path(record.name, record.namespace), options)
        except ApiError as problem:
            _log.warning("expiry-failed", namespace=record.namespace, name=record.name, error=str(problem))
            return
        if is_deleted:
            _log.info("expired", kind=record.ref.kind, namespace=record.namespace, name=record.name)
            context.events.emit(
                record.ref, "ExpiredDeleted", f"{_describe(expiry, 'ended')}; deleted", is_warning=True
            )

    def _charged(self) -> Iterator[tuple[Record, list[Expiry]]]:
        """Yield each top owner that has a charge and an expiry."""
        context, now_s = self._context, self._clock()
        for project, namespaces in members(context).items():
            quotas = quotas_of(context, context.view.projects.get(project))
            if quotas is None or not quotas.bound:
                continue
            has_lifetime = any(quota.spec.max_lifetime for quota in quotas.bound)
            for namespace in namespaces:
                tree = OwnerTree(context.view, namespace, quotas.defaults, now_s)
                for top in tree.tops():
                    is_settled = top.owner is None or top.created_s <= now_s - _SETTLE_S
                    can_expire = (has_lifetime or top.expires) and is_settled and not top.is_terminating
                    # The child of a never-listed kind has the lifetime of its owner, which may have been extended.
                    if can_expire and tree.planned(top) and not context.view.never_listed_kind_of(top):
                        yield top, expiries(top, quotas)


async def run(context: Context) -> None:
    """Run after changes, at most every five seconds, and when the next step is due."""
    view, loop = context.view, ExpiryLoop(context)
    with Trigger(view.pods, view.projects, view.quotas, view.namespaces, *view.workloads.values()) as trigger:
        while True:
            next_s = await loop.run_once()
            await trigger.wait(max_s=max(next_s - time.time(), 0.1), min_s=_MIN_GAP_S)


def _describe(expiry: Expiry, verb: str) -> str:
    return f'the lifetime under NetworkQuota "{expiry.quota}" {verb} at {format_time(expiry.at_s)}'
