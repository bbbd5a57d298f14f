"""Compute when a workload expires, and judge the writes that change that time. No I/O."""

from __future__ import annotations

import math
from dataclasses import dataclass

from netqos.cluster.model.documents import format_time, parse_time
from netqos.cluster.model.keys import EXPIRES_ANNOTATION
from netqos.cluster.model.owners import Record
from netqos.cluster.model.records import Pod
from netqos.cluster.quota.charges import group_of
from netqos.cluster.quota.project_quotas import ProjectQuotas

_NOTICE_SHARE = 0.1
_MAX_NOTICE_S = 24 * 3600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Expiry:
    """When one quota ends a workload's lifetime."""

    quota: str
    at_s: float
    deletes: bool
    notice_s: float
    """How long a warning must precede the deletion."""


def check_expiry(new: Record, old: Record | None, quotas: ProjectQuotas, now_s: float) -> str | None:
    """Refuse an expiry annotation that is no time, or that lies beyond a quota's `maxLifetime` from now."""
    groups = _groups(new, quotas)
    if not new.expires or (old is not None and (old.expires, _groups(old, quotas)) == (new.expires, groups)):
        return None
    at_s = parse_time(new.expires)
    if at_s is None:
        return (
            f"the annotation {EXPIRES_ANNOTATION} is {new.expires[:60]!r}, which is not a time; "
            f"write it as in {format_time(now_s)}"
        )
    lifetimes = [
        (quota.spec.max_lifetime, quota.name) for quota in quotas.bound_for(groups) if quota.spec.max_lifetime
    ]
    if lifetimes and at_s > now_s + min(lifetimes)[0]:
        lifetime_s, name = min(lifetimes)
        return (
            f'the annotation {EXPIRES_ANNOTATION} is {new.expires}, beyond the maxLifetime of NetworkQuota "{name}"; '
            f"set it to {format_time(now_s + lifetime_s)} or earlier, and extend it later"
        )
    return None


def expiries(record: Record, quotas: ProjectQuotas) -> list[Expiry]:
    """Return the expiry under each quota that has one."""
    annotated_s = parse_time(record.expires) if record.expires else None
    ends = []
    for quota in quotas.bound_for(_groups(record, quotas)):
        lifetime_s = quota.spec.max_lifetime
        at_s = annotated_s if annotated_s is not None or not lifetime_s else record.created_s + lifetime_s
        if at_s is not None:
            deletes = quota.spec.on_expiry == "Delete"
            notice_s = min(_NOTICE_SHARE * max(lifetime_s or 0.0, at_s - record.created_s), _MAX_NOTICE_S)
            ends.append(Expiry(quota=quota.name, at_s=at_s, deletes=deletes, notice_s=notice_s))
    return ends


def first_deletion(ends: list[Expiry]) -> Expiry | None:
    """Return the earliest expiry that deletes."""
    return min((expiry for expiry in ends if expiry.deletes), key=lambda expiry: expiry.at_s, default=None)


def check_expiry_move(new: Record, old: Record, quotas: ProjectQuotas, now_s: float) -> str | None:
    """Refuse an edit after which a top owner is due for deletion, and earlier than before."""
    after, before = (first_deletion(expiries(record, quotas)) for record in (new, old))
    if after is None or after.at_s > now_s or after.at_s >= (before.at_s if before else math.inf):
        return None
    keep = f"{EXPIRES_ANNOTATION}={format_time(before.at_s)}" if before and before.at_s > now_s else ""
    annotation = keep or f"{EXPIRES_ANNOTATION}, set to a later time,"
    rollback = (
        ". `kubectl rollout undo` copies the annotations of the old ReplicaSet, so first run `kubectl annotate "
        f"--overwrite replicaset OLD {keep or f'{EXPIRES_ANNOTATION}=TIME'}`"
    )
    return (
        f'this edit moves the expiry under NetworkQuota "{after.quota}" into the past, to {format_time(after.at_s)}, '
        f"so the {new.ref.kind} would be deleted; keep the annotation {annotation} in the edit, or delete the "
        f"{new.ref.kind} yourself{rollback if new.ref.kind == 'Deployment' else ''}"
    )


def check_start(record: Record, quotas: ProjectQuotas, now_s: float) -> str | None:
    """Refuse to start a top owner that is past its expiry, and was spared only because it had no charge."""
    expiry = first_deletion(expiries(record, quotas))
    if expiry is None or expiry.at_s > now_s:
        return None
    return (
        f'the lifetime under NetworkQuota "{expiry.quota}" ended at {format_time(expiry.at_s)}, so the '
        f"{record.ref.kind} would be deleted once it has a charge; first set the annotation {EXPIRES_ANNOTATION} "
        "to a later time"
    )


def _groups(record: Record, quotas: ProjectQuotas) -> set[str]:
    claims = [record.claim] if isinstance(record, Pod) else [part.claim for part in record.parts]
    return {group_of(claim, quotas.defaults) for claim in claims}
