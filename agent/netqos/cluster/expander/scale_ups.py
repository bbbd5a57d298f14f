"""Reserve the nodes of a scale-up in `status.scaleUps` of its domains, until they appear or for 15 minutes.

An entry is `{nodes, target, until}`. `target` is the domain's size once this and all earlier scale-ups are complete,
so the entries are used up in order as nodes join, and a reader needs nothing but the current number of nodes.
"""

from __future__ import annotations

import time
from http import HTTPStatus

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import Json, count, format_time, mapping, parse_time, text
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.resources import DOMAINS
from netqos.cluster.state.context import Context

FIELD = "scaleUps"
LIFETIME_S = 15 * 60
"""The autoscaler's default --max-node-provision-time, after which it gives up on a node."""

_PRUNE_S = 30.0


def expected_nodes(status: Json, *, nodes: int, now_s: float) -> dict[str, int]:
    """Return the number of nodes that each current entry still waits for."""
    missing = {
        key: min(count(entry, "nodes") or 0, (count(entry, "target") or 0) - nodes)
        for key, entry in mapping(status, FIELD).items()
        if (parse_time(text(entry, "until")) or 0) > now_s
    }
    return {key: number for key, number in missing.items() if number > 0}


async def reserve(client: Client, domain: Domain, key: str, *, nodes: int, target: int) -> None:
    """Write an entry. Raise `ApiError` 409 if the domain has changed since it was read."""
    entry = {"nodes": nodes, "target": target, "until": format_time(time.time() + LIFETIME_S)}
    await _patch(client, domain, {key: entry})


async def run(context: Context) -> None:
    """Remove finished entries, which a later scale-down would otherwise revive. Runs on the leader."""
    view = context.view
    with Trigger(view.domains, view.nodes) as trigger:
        while True:
            for domain in [one for one in view.domains.values() if mapping(one.status, FIELD)]:
                current = expected_nodes(domain.status, nodes=len(view.nodes_of(domain)), now_s=time.time())
                finished = mapping(domain.status, FIELD).keys() - current.keys()
                try:
                    if finished:
                        await _patch(context.home, domain, dict.fromkeys(finished))
                except ApiError as problem:
                    # In both cases the watch delivers a change, which wakes this loop again.
                    if problem.code not in {HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND}:
                        raise
            await trigger.wait(max_s=_PRUNE_S, min_s=1)


async def _patch(client: Client, domain: Domain, entries: Json) -> None:
    body = {"metadata": {"resourceVersion": domain.version}, "status": {FIELD: entries}}
    await client.patch(DOMAINS.path(domain.name, subresource="status"), body)
