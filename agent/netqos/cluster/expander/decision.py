"""Choose among the autoscaler's options from the cluster's state, and reserve the choice."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus

from netqos.cluster.api.client import ApiError
from netqos.cluster.expander import scale_ups
from netqos.cluster.expander.capacity_quotas import read_managed
from netqos.cluster.expander.choice import Drop
from netqos.cluster.expander.plan import Plan, plan
from netqos.cluster.expander.release import may_free
from netqos.cluster.expander.wire import Option
from netqos.cluster.model.documents import Json, sequence, text
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.model.records import Pod, is_finished, parse_pod
from netqos.cluster.model.resources import DOMAINS, PODS
from netqos.cluster.state.context import Context
from netqos.telemetry.logs import get_logger

_PATIENCE_S = 2.5
"""The autoscaler keeps every option after 5 s, so a choice without a reservation is better than a late one."""
_LIST_PODS_S = 1.0
_MAX_READ_PODS = 250

_LOG = get_logger("netqos.cluster.expander")


async def decide(context: Context, options: Sequence[Option]) -> Sequence[Option]:
    """Return the options that the autoscaler may take. With `--mode warn`, report the drops and keep all."""
    quotas: dict[str, Json] = {}
    try:
        async with asyncio.timeout(_PATIENCE_S):
            quotas = await read_managed(context.home)
            answer = await _plan_and_reserve(context, options, quotas)
    except (ApiError, TimeoutError) as problem:
        _LOG.warning("scale-up-not-reserved", reason=str(problem) or "the API server did not answer in time")
        view = context.view
        domains = list(view.domains.values())
        answer = plan(options, view, domains, quotas, waiting=_watched_pods(context), now_s=time.time())
    _report(context, answer.drops)
    if not context.options.is_enforcing:
        return options
    kept = [option.group for option in answer.kept]
    _LOG.info("scale-up-options", offered=len(options), dropped=len(answer.drops), kept=kept)
    return answer.kept


async def _plan_and_reserve(context: Context, options: Sequence[Option], quotas: Mapping[str, Json]) -> Plan:
    """Decide on domains read from the API server, because the other replica may just have reserved in them."""
    now_s = time.time()  # part of the reservation's key, which must be the same in each attempt
    waiting = None
    while True:
        domains = {
            domain.name: domain for domain in map(parse_domain, await context.home.list(DOMAINS.path()))
        }
        if waiting is None and may_free(options, domains.values(), now_s):
            waiting = await _waiting_pods(context)
        answer = plan(options, context.view, list(domains.values()), quotas, waiting=waiting, now_s=now_s)
        try:
            for name, entries in answer.entries.items() if context.options.is_enforcing else ():
                await scale_ups.write(context.home, domains[name], entries)
        except ApiError as problem:
            if problem.code != HTTPStatus.CONFLICT:
                raise
            context.metrics.ledger_conflicts.inc()
        else:
            return answer


async def _waiting_pods(context: Context) -> list[Pod] | None:
    """Return the pods without a node, or None if they are unknown.

    The API server is asked first, because the watch may not yet have a pod that the autoscaler has. In a large cluster
    that list is too long or too slow for the autoscaler's patience, and would hold up admission while it is parsed.
    """
    query = {"fieldSelector": "spec.nodeName=", "limit": _MAX_READ_PODS}
    try:
        async with asyncio.timeout(_LIST_PODS_S):
            page = await context.home.get(PODS.path(), query=query)
    except (ApiError, TimeoutError):
        return _watched_pods(context)
    if text(page, "metadata", "continue"):
        return _watched_pods(context)
    documents = sequence(page, "items")
    return [parse_pod(document, context.settings) for document in documents if not is_finished(document)]


def _watched_pods(context: Context) -> list[Pod] | None:
    """Return the view's pods without a node, or None while their watch fails."""
    if not context.view.pods.is_fresh:
        _LOG.warning(
            "scale-ups-not-released", error="the waiting pods are unknown, because their watch fails"
        )
        return None
    return list(context.view.unbound_pods())


def _report(context: Context, drops: Iterable[Drop]) -> None:
    """Write one Event for each domain, about the first group that it rules out."""
    verb = "is" if context.options.is_enforcing else "would be"
    for name, drop in {drop.domain: drop for drop in reversed(list(drops))}.items():
        if domain := context.view.domains.get(name):
            message = f"the scale-up of node group {drop.group} {verb} refused: {drop.reason}"
            context.events.emit(domain.ref, "ScaleUpRefused", message, is_warning=True)
