"""The last step of validation: judge a write against its project's quotas, and reserve its growth."""

from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import Callable, Sequence

from netqos.cluster.api.client import ApiError
from netqos.cluster.ledgers.ledger import CREATION
from netqos.cluster.ledgers.writer import PATIENCE_S, Book, Demand
from netqos.cluster.model.documents import Json, mapping, text
from netqos.cluster.model.kinds import parse_project
from netqos.cluster.model.resources import HPAS, PODS, PROJECTS, Resource
from netqos.cluster.quota.accounts import Account, Terms, count_book, terms_of
from netqos.cluster.quota.changes import Change, Changes, Refusal
from netqos.cluster.quota.charges import share
from netqos.cluster.quota.names import take_name
from netqos.cluster.state.context import Context

_QUOTA_LAG_S = 0.2
"""How long to wait for the watch to deliver a quota that the same `kubectl apply` may have created."""


class QuotaGate:
    """Judges admission requests."""

    def __init__(self, context: Context, extra: Callable[[Json], Sequence[Demand]] | None = None) -> None:
        """`extra` gives a request's demands on other ledgers, which are reserved together with the quotas'."""
        self._context = context
        self._extra = extra
        self._changes = Changes(context)

    async def review(self, request: Json) -> str | None:
        """Return the refusal of an AdmissionRequest, or None after reserving its growth."""
        if not mapping(request, "object"):
            return None
        deadline_s = time.monotonic() + PATIENCE_S
        terms = self._terms(request)
        if terms is not None and terms.unusable:
            await asyncio.sleep(_QUOTA_LAG_S)
            terms = self._terms(request)
        demands: list[Demand] = []
        change = Change()
        if terms is not None and (terms.accounts or terms.unusable):
            try:
                change = await self._change(request, terms)
            except Refusal as refusal:
                return str(refusal)
            except ApiError as problem:
                return f"the charge could not be computed ({problem}); try again"
            if unusable := terms.check_usable(change.new - change.old):
                return unusable
            demands = self._demands(request, change, terms)
        demands += self._extra(request) if self._extra else ()
        if not demands:
            return None
        refused = await self._context.ledgers.reserve(
            demands,
            review=text(request, "uid"),
            is_dry_run=bool(request.get("dryRun")),
            deadline_s=deadline_s,
        )
        if refused is None or "has no room" not in refused:
            return refused
        note = f" ({change.note})" if change.note else ""
        return f"{refused}{note}; claim less bandwidth, or ask an administrator for more"

    def _terms(self, request: Json) -> Terms | None:
        if is_about(request, PROJECTS):
            return terms_of(self._context, parse_project(request["object"]))
        namespace = text(request, "namespace")
        if not namespace or namespace in self._context.options.exempt_namespaces:
            return None
        return terms_of(self._context, self._context.view.project_of(namespace))

    async def _change(self, request: Json, terms: Terms) -> Change:
        subresource = text(request, "subResource")
        if is_about(request, PODS):
            return await self._changes.of_pod(request, terms) if subresource in {"", "status"} else Change()
        if is_about(request, HPAS) and not subresource:
            return await self._changes.of_autoscaler(request, terms)
        if is_about(request, PROJECTS) and request.get("oldObject"):
            return self._changes.of_defaults(request, terms)
        kind = next((each for each in self._context.view.kinds if is_about(request, each.resource)), None)
        if kind is not None and subresource == "scale":
            return await self._changes.of_scale(request, kind, terms)
        if kind is not None and not subresource:
            return await self._changes.of_workload(request, kind, terms)
        return Change()

    def _demands(self, request: Json, change: Change, terms: Terms) -> list[Demand]:
        growth = change.new - change.old
        books: dict[Book, list[Account]] = {}
        for account in terms.accounts:
            if share(growth, account.group).keys() & account.spec.hard.keys():
                books.setdefault(account.book, []).append(account)
        return [
            Demand(
                book=book,
                key=reservation_key(request),
                delta=share(growth, accounts[0].group),
                base=share(change.old, accounts[0].group),
                limits=tuple(account.limit for account in accounts),
                count=functools.partial(count_book, self._context, book),
                take_name=functools.partial(take_name, self._context),
                # A write to the status of the object under review would make that very update conflict, forever.
                is_check_only=is_about(request, book.resource),
            )
            for book, accounts in books.items()
        ]


def is_about(request: Json, resource: Resource) -> bool:
    """Tell whether an AdmissionRequest concerns a resource or one of its subresources."""
    named = mapping(request, "resource")
    return (text(named, "group"), text(named, "resource")) == (resource.group, resource.plural)


def reservation_key(request: Json) -> str:
    """Return `UID@old resourceVersion`. A Scale carries its parent's."""
    old = mapping(request, "oldObject", "metadata")
    if old:
        return f"{text(old, 'uid')}@{text(old, 'resourceVersion')}"
    return f"{text(request, 'object', 'metadata', 'uid')}@{CREATION}"
