"""Choose among the autoscaler's options from the cluster's state, and reserve the choice."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from http import HTTPStatus

from netqos.cluster.api.client import ApiError
from netqos.cluster.expander import scale_ups
from netqos.cluster.expander.capacity_quotas import is_capped, read_managed
from netqos.cluster.expander.choice import Choice, DomainState, Drop, rank
from netqos.cluster.expander.wire import Option
from netqos.cluster.model.documents import Json, sequence, text
from netqos.cluster.model.kinds import Domain, parse_domain
from netqos.cluster.model.resources import DOMAINS
from netqos.cluster.placement.room import Rooms
from netqos.cluster.state.context import Context
from netqos.cluster.state.view import View
from netqos.model.levels import PerDirection
from netqos.telemetry.logs import get_logger

_PATIENCE_S = 2.5
"""The autoscaler keeps every option after 5 s, so a choice without a reservation is better than a late one."""

_LOG = get_logger("netqos.cluster.expander")


async def decide(context: Context, options: Sequence[Option]) -> Sequence[Option]:
    """Return the options that the autoscaler may take. With `--mode warn`, report the drops and keep all."""
    caps: dict[str, Json] = {}
    try:
        async with asyncio.timeout(_PATIENCE_S):
            caps = await read_managed(context.home)
            choices, drops = await _rank_and_reserve(context, options, caps)
    except (ApiError, TimeoutError) as problem:
        _LOG.warning("scale-up-not-reserved", reason=str(problem) or "the API server did not answer in time")
        choices, drops = rank(options, list(_states(context.view, context.view.domains.values(), caps)))
    _report(context, drops)
    if not context.options.is_enforcing:
        return options
    chosen = choices[0].options if choices else ()
    _LOG.info(
        "scale-up-options", offered=len(options), dropped=len(drops), kept=[one.group for one in chosen]
    )
    return chosen


async def _rank_and_reserve(
    context: Context, options: Sequence[Option], caps: Mapping[str, Json]
) -> tuple[list[Choice], list[Drop]]:
    """Decide on domains read from the API server, because the other replica may just have reserved in them."""
    while True:
        domains = {one.name: one for one in map(parse_domain, await context.home.list(DOMAINS.path()))}
        choices, drops = rank(options, list(_states(context.view, domains.values(), caps)))
        try:
            if choices and context.options.is_enforcing:
                await _reserve(context, choices[0], domains)
        except ApiError as problem:
            if problem.code != HTTPStatus.CONFLICT:
                raise
            context.metrics.ledger_conflicts.inc()
        else:
            return choices, drops


async def _reserve(context: Context, choice: Choice, domains: Mapping[str, Domain]) -> None:
    for state in choice.domains:
        if state.reserved.get(choice.key, 0) < choice.count:
            target = state.taken(choice.key) + choice.count
            await scale_ups.reserve(
                context.home, domains[state.name], choice.key, nodes=choice.count, target=target
            )


def _states(view: View, domains: Iterable[Domain], caps: Mapping[str, Json]) -> Iterator[DomainState]:
    rooms, now_s = Rooms(view), time.time()
    for domain in domains:
        spec = domain.spec
        if spec is None:
            continue
        used = rooms.domain_usage(domain.name)
        yield DomainState(
            name=domain.name,
            selector=spec.node_selector,
            room_bps=PerDirection(
                tx=(spec.capacity.egress or math.inf) - used["egress"],
                rx=(spec.capacity.ingress or math.inf) - used["ingress"],
            ),
            max_nodes=math.inf if spec.max_nodes is None else spec.max_nodes,
            nodes=used["nodes"],
            reserved=scale_ups.expected_nodes(domain.status, nodes=used["nodes"], now_s=now_s),
            is_congested=any(
                (text(one, "type"), text(one, "status")) == ("Congested", "True")
                for one in sequence(domain.status, "conditions")
            ),
            is_capped=is_capped(domain, caps),
        )


def _report(context: Context, drops: Iterable[Drop]) -> None:
    """Write one Event for each domain, about the first group that it rules out."""
    verb = "is" if context.options.is_enforcing else "would be"
    for name, drop in {drop.domain: drop for drop in reversed(list(drops))}.items():
        if domain := context.view.domains.get(name):
            message = f"the scale-up of node group {drop.group} {verb} refused: {drop.reason}"
            context.events.emit(domain.ref, "ScaleUpRefused", message, is_warning=True)
