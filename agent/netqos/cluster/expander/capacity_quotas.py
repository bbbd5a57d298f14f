"""Keep a CapacityQuota for each domain with `maxNodes`, in clusters whose autoscaler has that kind.

The autoscaler spreads a scale-up over similar node groups after the expander has answered. Only a CapacityQuota
limits those groups too.
"""

from __future__ import annotations

import time

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import Json, dig, quantity, sequence, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.resources import Resource
from netqos.cluster.state.context import Context
from netqos.telemetry.logs import get_logger

GROUP, PLURAL, KIND = "autoscaling.x-k8s.io", "capacityquotas", "CapacityQuota"
MANAGED_BY = "app.kubernetes.io/managed-by"

_RECHECK_S = 60.0
"""The pause between checks for a newly installed CRD or an edited CapacityQuota."""

_LOG = get_logger("netqos.cluster.expander")


def quota_name(domain: Domain) -> str:
    """Return the name of a domain's CapacityQuota."""
    return f"netqos-{domain.name}"


async def find_managed(client: Client) -> tuple[Resource, list[Json]] | None:
    """Return the served version of the kind and the controller's objects, or None if the kind does not exist."""
    # The group also holds ProvisioningRequest, so not every version of it has this kind.
    for version in sequence(await client.find(f"/apis/{GROUP}"), "versions"):
        resource = Resource(
            group=GROUP, version=text(version, "version"), plural=PLURAL, kind=KIND, is_namespaced=False
        )
        found = await client.find(resource.path(), query={"labelSelector": f"{MANAGED_BY}={NAME}"})
        if found is not None:
            return resource, sequence(found, "items")
    return None


async def capped_counts(client: Client) -> dict[str, int]:
    """Return the node limit of each of the controller's CapacityQuotas, by name; none if they cannot be read."""
    try:
        found = await find_managed(client)
    except ApiError:
        return {}
    return {
        text(one, "metadata", "name"): int(quantity(dig(one, "spec", "limits", "resources", "nodes")))
        for one in ([] if found is None else found[1])
    }


async def run(context: Context) -> None:
    """Reconcile when a domain's spec changes, and once a minute. Runs on the leader."""
    seen, due_s = None, 0.0
    with Trigger(context.view.domains) as trigger:
        while True:
            generations = {one.uid: one.generation for one in context.view.domains.values()}
            if generations != seen or time.monotonic() >= due_s:
                await reconcile(context)
                seen, due_s = generations, time.monotonic() + _RECHECK_S
            await trigger.wait(max_s=_RECHECK_S, min_s=1)


async def reconcile(context: Context) -> None:
    """Write the desired CapacityQuotas and delete the others. With `--mode warn`, none is desired."""
    found = await find_managed(context.home)
    if found is None:
        return
    resource, existing = found
    stale = {text(one, "metadata", "name") for one in existing}
    for domain in list(context.view.domains.values()) if context.options.is_enforcing else ():
        if domain.spec is None:  # a broken domain keeps its last limit
            stale.discard(quota_name(domain))
        elif domain.spec.max_nodes is not None:
            stale.discard(quota_name(domain))
            await _apply(context, resource, domain)
    for name in stale:
        await context.home.delete(resource.path(name))
        _LOG.info("capacity-quota-deleted", name=name)


async def _apply(context: Context, resource: Resource, domain: Domain) -> None:
    assert domain.spec is not None
    name, ref = quota_name(domain), domain.ref
    owner = {"apiVersion": ref.api_version, "kind": ref.kind, "name": ref.name, "uid": ref.uid}
    body = {
        "apiVersion": resource.api_version,
        "kind": KIND,
        "metadata": {"name": name, "labels": {MANAGED_BY: NAME}, "ownerReferences": [owner]},
        "spec": {
            "selector": domain.spec.node_selector.model_dump(
                mode="json", by_alias=True, exclude_defaults=True
            ),
            "limits": {"resources": {"nodes": domain.spec.max_nodes}},
        },
    }
    try:
        await context.home.apply(resource.path(name), body, force=True)
    except ApiError as problem:
        message = (
            f"{KIND} {name} cannot be written, so only the expander enforces maxNodes: {problem.message}"
        )
        context.events.emit(ref, "CapacityQuotaFailed", message, is_warning=True)
