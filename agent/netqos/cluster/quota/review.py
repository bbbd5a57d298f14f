"""The last step of validation: judge a write against its project's quotas, and reserve its growth."""

from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import Callable, Sequence

from netqos.cluster.api.client import ApiError
from netqos.cluster.ledgers.ledger import CREATION
from netqos.cluster.ledgers.writer import PATIENCE_S, Growth, LedgerRef
from netqos.cluster.model.documents import mapping, text
from netqos.cluster.model.kinds import parse_project
from netqos.cluster.model.resources import HPAS, PODS, PROJECTS
from netqos.cluster.model.review import Review
from netqos.cluster.quota.accounts import BoundQuota, ProjectQuotas, count_ledger, quotas_of
from netqos.cluster.quota.changes import Change, Changes, Refusal
from netqos.cluster.quota.charges import share
from netqos.cluster.quota.names import take_name
from netqos.cluster.state.context import Context

_QUOTA_LAG_S = 0.2
"""How long to wait for the watch to deliver a quota that the same `kubectl apply` may have created."""


class QuotaGate:
    """Judges admission requests."""

    def __init__(self, context: Context, extra: Callable[[Review], Sequence[Growth]] | None = None) -> None:
        """`extra` gives a request's growths on other ledgers, which are reserved together with the quotas'."""
        self._context = context
        self._extra = extra
        self._changes = Changes(context)

    async def review(self, review: Review) -> str | None:
        """Return the refusal of an AdmissionRequest, or None after reserving its growth."""
        if not review.new:
            return None
        deadline_s = time.monotonic() + PATIENCE_S
        terms = self._terms(review)
        if terms is not None and terms.unusable:
            await asyncio.sleep(_QUOTA_LAG_S)
            terms = self._terms(review)
        growths: list[Growth] = []
        change = Change()
        if terms is not None and (terms.accounts or terms.unusable):
            try:
                change = await self._change(review, terms)
            except Refusal as refusal:
                return str(refusal)
            except ApiError as problem:
                return f"the charge could not be computed ({problem}); try again"
            if unusable := terms.check_usable(change.new - change.old):
                return unusable
            growths = self._growths(review, change, terms)
        growths += self._extra(review) if self._extra else ()
        if not growths:
            return None
        refused = await self._context.ledgers.reserve(
            growths,
            review,
            deadline_s=deadline_s,
        )
        if refused is None or "has no room" not in refused:
            return refused
        note = f" ({change.note})" if change.note else ""
        return f"{refused}{note}; claim less bandwidth, or ask an administrator for more"

    def _terms(self, review: Review) -> ProjectQuotas | None:
        if review.is_for(PROJECTS):
            return quotas_of(self._context, parse_project(review.new))
        namespace = review.namespace
        if not namespace or namespace in self._context.options.exempt_namespaces:
            return None
        return quotas_of(self._context, self._context.view.project_of(namespace))

    async def _change(self, review: Review, terms: ProjectQuotas) -> Change:
        subresource = review.subresource
        if review.is_for(PODS):
            return await self._changes.of_pod(review, terms) if subresource in {"", "status"} else Change()
        if review.is_for(HPAS) and not subresource:
            return await self._changes.of_autoscaler(review, terms)
        if review.is_for(PROJECTS) and review.old:
            return self._changes.of_defaults(review, terms)
        kind = next((each for each in self._context.view.kinds if review.is_for(each.resource)), None)
        if kind is not None and subresource == "scale":
            return await self._changes.of_scale(review, kind, terms)
        if kind is not None and not subresource:
            return await self._changes.of_workload(review, kind, terms)
        return Change()

    def _growths(self, review: Review, change: Change, terms: ProjectQuotas) -> list[Growth]:
        growth = change.new - change.old
        refs: dict[LedgerRef, list[BoundQuota]] = {}
        for account in terms.accounts:
            if share(growth, account.group).keys() & account.spec.hard.keys():
                refs.setdefault(account.ledger, []).append(account)
        return [
            Growth(
                ledger=ref,
                key=reservation_key(review),
                delta=share(growth, accounts[0].group),
                base=share(change.old, accounts[0].group),
                limits={account.title: account.spec.hard for account in accounts},
                count=functools.partial(count_ledger, self._context, ref),
                take_name=functools.partial(take_name, self._context),
                # A write to the status of the object under review would make that very update conflict, forever.
                is_check_only=review.is_for(ref.resource),
            )
            for ref, accounts in refs.items()
        ]


def reservation_key(review: Review) -> str:
    """Return `UID@old resourceVersion`. A Scale carries its parent's."""
    old = mapping(review.old, "metadata")
    if old:
        return f"{text(old, 'uid')}@{text(old, 'resourceVersion')}"
    return f"{text(review.new, 'metadata', 'uid')}@{CREATION}"
