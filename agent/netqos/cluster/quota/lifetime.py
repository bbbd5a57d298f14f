"""Workload lifetimes: judge the expiry annotation, and report or delete expired workloads."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass

import structlog

from netqos.cluster.api.client import ApiError
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import format_time, parse_time
from netqos.cluster.model.keys import EXPIRES_ANNOTATION
from netqos.cluster.model.records import Pod
from netqos.cluster.model.resources import PODS
from netqos.cluster.model.workloads import Workload
from netqos.cluster.quota.accounts import ProjectQuotas, by_namespace, members, quotas_of
from netqos.cluster.quota.charges import group_of, live_usage, planned_usage, sort_pods, top_of
from netqos.cluster.state.context import Context

_PERIOD_S = 60.0
_MIN_GAP_S = 5.0
_SETTLE_S = 5.0
"""A child this young may only look like a top owner, because the watch has not delivered its owner yet."""

_log = structlog.get_logger()


@dataclass(frozen=True, slots=True, kw_only=True)
class Expiry:
    """When one quota ends a workload's lifetime."""

    quota: str
    at_s: float
    deletes: bool


def check_expiry(
    new: Pod | Workload, old: Pod | Workload | None, terms: ProjectQuotas, now_s: float
) -> str | None:
    """Refuse an expiry annotation that is no time, or that lies beyond a quota's `maxLifetime` from now."""
    groups = _groups(new, terms)
    if not new.expires or (old is not None and (old.expires, _groups(old, terms)) == (new.expires, groups)):
        return None
    at_s = parse_time(new.expires)
    if at_s is None:
        return (
            f"the annotation {EXPIRES_ANNOTATION} is {new.expires[:60]!r}, which is not a time; "
            f"write it as in {format_time(now_s)}"
        )
    lifetimes = [
        (each.spec.max_lifetime, each.name) for each in terms.accounts_for(groups) if each.spec.max_lifetime
    ]
    if lifetimes and at_s > now_s + min(lifetimes)[0]:
        lifetime_s, name = min(lifetimes)
        return (
            f'the annotation {EXPIRES_ANNOTATION} is {new.expires}, beyond the maxLifetime of NetworkQuota "{name}"; '
            f"set it to {format_time(now_s + lifetime_s)} or earlier, and extend it later"
        )
    return None


def expiries(record: Pod | Workload, terms: ProjectQuotas) -> list[Expiry]:
    """Return the expiry under each quota that has one."""
    annotated_s = parse_time(record.expires) if record.expires else None
    found = []
    for account in terms.accounts_for(_groups(record, terms)):
        lifetime_s = account.spec.max_lifetime
        at_s = annotated_s if annotated_s is not None or not lifetime_s else record.created_s + lifetime_s
        if at_s is not None:
            deletes = account.spec.on_expiry == "Delete"
            found.append(Expiry(quota=account.name, at_s=at_s, deletes=deletes))
    return found


async def run(context: Context) -> None:
    """Report or delete charged top owners as they expire."""
    view = context.view
    reported: set[tuple[str, float]] = set()
    with Trigger(view.pods, view.projects, view.quotas, view.namespaces, *view.workloads.values()) as trigger:
        while True:
            now_s = time.time()
            next_s = now_s + _PERIOD_S
            expired = set()
            for record, ends in list(_charged(context)):
                due = [each for each in ends if each.at_s <= now_s]
                next_s = min([next_s, *(each.at_s for each in ends if each.at_s > now_s)])
                if not due or (record.owner and record.created_s > now_s - _SETTLE_S):
                    continue
                expiry = min(due, key=lambda each: (not each.deletes, each.at_s))
                expired.add((record.uid, expiry.at_s))
                if expiry.deletes and context.options.is_enforcing:
                    await _delete(context, record, expiry)
                elif (record.uid, expiry.at_s) not in reported:
                    hint = f"delete it, or extend it with the annotation {EXPIRES_ANNOTATION}"
                    context.events.emit(
                        record.ref, "Expired", f"{_describe(expiry)}; {hint}", is_warning=True
                    )
            reported = expired
            await trigger.wait(max_s=max(next_s - time.time(), 0.1), min_s=_MIN_GAP_S)


def _charged(context: Context) -> Iterator[tuple[Pod | Workload, list[Expiry]]]:
    """Yield each top owner that has a charge and an expiry."""
    view = context.view
    workloads = by_namespace(view.all_workloads())
    for project, namespaces in members(context).items():
        terms = quotas_of(context, view.projects.get(project))
        for namespace in namespaces if terms and terms.accounts else ():
            assert terms is not None
            owned, bare = sort_pods(view, namespace)
            tops = [each for each in workloads[namespace] if top_of(view, each) is each]
            records: list[Pod | Workload] = [*tops, *bare]
            has_lifetime = any(account.spec.max_lifetime for account in terms.accounts)
            for record in records:
                if record.is_terminating or not (has_lifetime or record.expires):
                    continue
                if isinstance(record, Pod):
                    usage = live_usage([record], terms.defaults)
                else:
                    usage = live_usage(owned.get(record.uid, ()), terms.defaults)
                    usage |= planned_usage(view, record, terms.defaults)
                if usage:
                    yield record, expiries(record, terms)


async def _delete(context: Context, record: Pod | Workload, expiry: Expiry) -> None:
    """Delete the version that expired, so that an extension made meanwhile wins."""
    view = context.view
    if not all(store.is_fresh for store in (view.projects, view.quotas, view.namespaces)):
        return
    resource = PODS if isinstance(record, Pod) else record.resource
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
        context.events.emit(record.ref, "ExpiredDeleted", f"{_describe(expiry)}; deleted", is_warning=True)


def _describe(expiry: Expiry) -> str:
    return f'the lifetime under NetworkQuota "{expiry.quota}" ended at {format_time(expiry.at_s)}'


def _groups(record: Pod | Workload, terms: ProjectQuotas) -> set[str]:
    claims = [record.claim] if isinstance(record, Pod) else [part.claim for part in record.parts]
    return {group_of(claim, terms.defaults) for claim in claims}
