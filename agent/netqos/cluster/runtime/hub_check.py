"""Check that the hub still answers this replica. An open watch proves nothing: it outlives its credentials."""

from __future__ import annotations

import asyncio

from netqos.cluster.api.client import ApiError
from netqos.cluster.state.context import Context
from netqos.cluster.state.watches import HUB_RESOURCES

_PERIOD_S = 10.0
_RETRY_S = 2.0


async def run(context: Context) -> None:
    """Keep `context.hub_error` current, and write an Event after two failures in a row."""
    while context.hub is not context.home:
        earlier = context.hub_error
        context.hub_error = await _find_error(context)
        if earlier and context.hub_error:
            message = (
                "projects and quotas cannot be read from the hub, so growth under quotas is refused (check the "
                f"address and the account in --hub-kubeconfig): {context.hub_error}"
            )
            context.report("HubUnavailable", message)
        await asyncio.sleep(_RETRY_S if context.hub_error else _PERIOD_S)


async def _find_error(context: Context) -> str:
    try:
        for resource in HUB_RESOURCES:
            await context.hub.get(resource.path(), query={"limit": 1})
    except ApiError as problem:
        return str(problem)
    return context.view.projects.error or context.view.quotas.error
