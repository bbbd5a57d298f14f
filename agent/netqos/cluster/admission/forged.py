"""Keep tenants' pods from reserving anything by calling the webhooks themselves (docs/cluster/security.md).

A known pod is refused before its request is read. A pod can also call before its address is in its status, so each
reservation names its sender, and the leader drops it once that address turns out to be a tenant's.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from http import HTTPStatus

from aiohttp import web

from netqos.cluster.api.store import Trigger
from netqos.cluster.ledgers.ledger import Ledger
from netqos.cluster.ledgers.writer import PATIENCE_S, LedgerError, LedgerRef
from netqos.cluster.model.documents import mapping, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.placement.domains import domain_ledger
from netqos.cluster.quota.project_quotas import project_ledger, quota_ledger
from netqos.cluster.state.context import Context
from netqos.telemetry.logs import get_logger

_IDLE_S = 300.0
_GAP_S = 1.0

_LOG = get_logger("netqos.cluster.admission")


def refuse_tenant(context: Context, sender: str) -> web.Response | None:
    """Return the response that ends a connection from a tenant's pod, or None for any other sender."""
    if not context.senders.is_tenant(sender):
        return None
    context.metrics.forged_reviews.inc()
    response = web.Response(
        status=HTTPStatus.FORBIDDEN,
        text=f"{NAME} takes no reviews from the pod at {sender} "
        "(if it is a proxy of the API server, name its namespace in --proxy-namespaces)\n",
    )
    response.force_close()
    return response


async def run(context: Context) -> None:
    """Drop the reservations of tenants' pods. Runs on the leader, once a second while any reservation is open."""
    view = context.view
    cluster = context.options.cluster_name
    is_forged = context.senders.was_tenant

    def drop(ledger: Ledger) -> None:
        ledger.drop_sent_by(cluster, is_forged)

    with Trigger(view.projects, view.quotas, view.domains) as trigger:
        while True:
            senders = set(_senders(context))
            for ledger, sender in senders:
                if is_forged(sender):
                    _LOG.warning("forged-reservation", ledger=str(ledger), sender=sender)
                    try:
                        await context.ledgers.edit(ledger, drop, time.monotonic() + PATIENCE_S)
                    except LedgerError as problem:
                        _LOG.warning("resync-failed", error=str(problem))
            await trigger.wait(max_s=_GAP_S if senders else _IDLE_S, min_s=_GAP_S)


def _senders(context: Context) -> Iterator[tuple[LedgerRef, str]]:
    """Yield the ledger and the sender of each of this cluster's reservations."""
    view = context.view
    for store, ledger_of in (
        (view.projects, project_ledger),
        (view.quotas, quota_ledger),
        (view.domains, domain_ledger),
    ):
        for record in store.values():
            for reservation in mapping(record.status, "reserved").values():
                if text(reservation, "cluster") == context.options.cluster_name:
                    yield ledger_of(context, record.name), text(reservation, "sender")
