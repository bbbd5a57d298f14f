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
from netqos.cluster.expander.release import is_asked_again
from netqos.cluster.expander.wire import Option
from netqos.cluster.model.documents import Json
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.model.records import Pod, is_finished, parse_pod
from netqos.cluster.model.resources import DOMAINS, PODS
from netqos.cluster.state.context import Context
from netqos.telemetry.logs import get_logger

_PATIENCE_S = 2.5
"""The autoscaler keeps every option after 5 s, so a choice without a reservation is better than a late one."""
_LIST_PODS_S = 1.0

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
        answer = plan(options, view, domains, quotas, waiting=view.unbound_pods(), now_s=time.time())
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
        if waiting is None and is_asked_again(options, domains.values()):
            waiting = await _list_waiting_pods(context)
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


async def _list_waiting_pods(context: Context) -> list[Pod] | None:
    """Read the pods without a node, or return None. The watch may not yet have a pod that the autoscaler has."""
    try:
        async with asyncio.timeout(_LIST_PODS_S):
            documents = await context.home.list(PODS.path(), query={"fieldSelector": "spec.nodeName="})
    except (ApiError, TimeoutError) as problem:
        _LOG.warning(
            "scale-ups-not-released", error=str(problem) or "the waiting pods were not listed in time"
        )
        return None
    return [parse_pod(document, context.settings) for document in documents if not is_finished(document)]


def _report(context: Context, drops: Iterable[Drop]) -> None:
    """Write one Event for each domain, about the first group that it rules out."""
    verb = "is" if context.options.is_enforcing else "would be"
    for name, drop in {drop.domain: drop for drop in reversed(list(drops))}.items():
        if domain := context.view.domains.get(name):
            message = f"the scale-up of node group {drop.group} {verb} refused: {drop.reason}"
            context.events.emit(domain.ref, "ScaleUpRefused", message, is_warning=True)
