"""Choose the placement mode. Every replica does so for itself, because its webhooks depend on it."""

from __future__ import annotations

import asyncio
from http import HTTPStatus

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import sequence, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.placement import AUTO, Mode, Placement
from netqos.cluster.model.resources import CONFIG_MAPS, LEASES
from netqos.cluster.state.context import Context
from netqos.cluster.state.options import Options
from netqos.telemetry.logs import get_logger

AUTOSCALER_STATUS = "cluster-autoscaler-status"
"""The ConfigMap that the cluster autoscaler keeps in its namespace while it runs."""

_PERIOD_S = 10.0
_RETRY_S = 1.0
_LOG = get_logger("netqos.cluster.placement")


async def choose(client: Client, options: Options) -> Placement:
    """Return the mode of `--placement`, or for `auto` the one that suits the cluster. Raises `ApiError`."""
    if options.placement != AUTO:
        return Placement(mode=Mode(options.placement), reason="--placement says so")
    if await _has_karpenter(client):
        return Placement(mode=Mode.OFF, reason="Karpenter's CRD nodepools.karpenter.sh exists")
    if options.expander_listen is not None:
        return Placement(mode=Mode.AUTOSCALED, reason="the cluster autoscaler's expander is on")
    # In any other namespace, a tenant could create the ConfigMap.
    for namespace in sorted(options.exempt_namespaces):
        try:
            if await client.find(CONFIG_MAPS.path(AUTOSCALER_STATUS, namespace)):
                reason = f"the ConfigMap {namespace}/{AUTOSCALER_STATUS} exists"
                return Placement(mode=Mode.AUTOSCALED, reason=reason)
        except ApiError as problem:
            if problem.code != HTTPStatus.FORBIDDEN:
                raise
            # A wrong `strict` can end autoscaling, while a wrong `autoscaled` only overfills nodes.
            reason = (
                f"the controller may not read the ConfigMap {AUTOSCALER_STATUS} (apply its current roles, "
                "or set --placement)"
            )
            return Placement(mode=Mode.AUTOSCALED, reason=reason)
    return Placement(mode=Mode.STRICT, reason="no node autoscaler was found")


async def _has_karpenter(client: Client) -> bool:
    """Find the CRD by discovery, which needs no rights."""
    for version in sequence(await client.find("/apis/karpenter.sh"), "versions"):
        served = await client.find(f"/apis/{text(version, 'groupVersion')}")
        if any(text(resource, "name") == "nodepools" for resource in sequence(served, "resources")):
            return True
    return False


async def follow(context: Context) -> None:
    """Keep the view's mode current. While the API server fails, the last one stays."""
    view = context.view
    while True:
        try:
            placement = await choose(context.home, context.options)
        except ApiError as problem:
            if not view.placements.error:
                _LOG.warning("placement-mode-unchecked", error=str(problem))
            view.placements.error = str(problem)
        else:
            if not view.placements.is_synced or placement != view.placement:
                _LOG.info("placement-mode", mode=placement.mode.value, reason=placement.reason)
            view.set_placement(placement)
            for mode in Mode:
                context.metrics.placement_mode.labels(mode.value).set(mode is placement.mode)
        await asyncio.sleep(_PERIOD_S if view.placements.is_synced else _RETRY_S)


async def announce(context: Context) -> None:
    """Write an Event about the leader's Lease at the start of a term, and when the mode changes."""
    view = context.view
    namespace = context.options.namespace
    announced = None
    with Trigger(view.placements) as changed:
        while True:
            if view.placement != announced:
                lease = await context.home.find(LEASES.path(NAME, namespace))
                ref = LEASES.ref(NAME, namespace=namespace, uid=text(lease, "metadata", "uid"))
                announced = view.placement
                context.events.emit(ref, "PlacementMode", str(announced))
            await changed.wait(max_s=_PERIOD_S)
