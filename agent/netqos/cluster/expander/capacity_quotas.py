"""Keep a CapacityQuota for each domain with `maxNodes`, in clusters whose autoscaler has that kind.

The autoscaler spreads a scale-up over similar node groups after the expander has answered. Only a CapacityQuota
limits those groups too. A CapacityQuota that the controller did not create is never changed or deleted.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from http import HTTPStatus

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import Json, dig, quantity, sequence, text
from netqos.cluster.model.keys import MANAGED_BY, NAME
from netqos.cluster.model.kinds import Domain
from netqos.cluster.model.resources import DOMAINS, Resource
from netqos.cluster.state.context import Context
from netqos.telemetry.logs import get_logger

GROUP = "autoscaling.x-k8s.io"
PLURAL = "capacityquotas"
KIND = "CapacityQuota"

_RECHECK_S = 60.0
"""The pause between checks for a newly installed CRD or an edited CapacityQuota."""

_LOG = get_logger("netqos.cluster.expander")


async def find_managed(client: Client) -> tuple[Resource, dict[str, Json]] | None:
    """Return the served version of the kind and the controller's objects by name, or None without the kind."""
    # The group also holds ProvisioningRequest, so not every version of it has this kind.
    for version in sequence(await client.find(f"/apis/{GROUP}"), "versions"):
        resource = Resource(
            group=GROUP, version=text(version, "version"), plural=PLURAL, kind=KIND, is_namespaced=False
        )
        listing = await client.find(resource.path(), query={"labelSelector": f"{MANAGED_BY}={NAME}"})
        if listing is not None:
            managed = filter(_is_named_after_owner, sequence(listing, "items"))
            return resource, {text(quota, "metadata", "name"): quota for quota in managed}
    return None


async def read_managed(client: Client) -> dict[str, Json]:
    """Return the controller's CapacityQuotas by name; none if they cannot be read."""
    try:
        resource_and_quotas = await find_managed(client)
    except ApiError:
        return {}
    return {} if resource_and_quotas is None else resource_and_quotas[1]


def is_capped(domain: Domain, managed: Mapping[str, Json]) -> bool:
    """Return whether the autoscaler limits exactly the domain's nodes to its `maxNodes`, by a CapacityQuota.

    It ignores a CapacityQuota until it has set `Valid` on it, which it never does while its flag is off.
    """
    quota = managed.get(_quota_name(domain.name))
    desired = _desired_spec(domain)
    observed = dig(quota, "spec")
    nodes = ("limits", "resources", "nodes")
    return (
        desired is not None
        and has_condition(dig(quota, "status"), "Valid")
        and dig(observed, "selector") == desired["selector"]
        and quantity(dig(observed, *nodes)) == dig(desired, *nodes)
    )


async def delete(client: Client, resource: Resource, quota: Json) -> None:
    """Delete a CapacityQuota, unless another object has taken its name since it was read."""
    options = {"preconditions": {"uid": text(quota, "metadata", "uid")}}
    try:
        await client.delete(resource.path(text(quota, "metadata", "name")), options)
    except ApiError as problem:
        if problem.code != HTTPStatus.CONFLICT:
            raise


async def run(context: Context) -> None:
    """Reconcile when a domain's spec changes, and once a minute. Runs on the leader."""
    seen = None
    due_s = 0.0
    with Trigger(context.view.domains) as trigger:
        while True:
            generations = {domain.uid: domain.generation for domain in context.view.domains.values()}
            if generations != seen or time.monotonic() >= due_s:
                await reconcile(context)
                seen = generations
                due_s = time.monotonic() + _RECHECK_S
            await trigger.wait(max_s=_RECHECK_S, min_s=1)


async def reconcile(context: Context) -> None:
    """Write the desired CapacityQuotas and delete the others. With `--mode warn`, none is desired."""
    resource_and_quotas = await find_managed(context.home)
    if resource_and_quotas is None:
        return
    resource, stale = resource_and_quotas
    for domain in list(context.view.domains.values()) if context.options.is_enforcing else ():
        name = _quota_name(domain.name)
        if domain.spec is None:  # a broken domain keeps its last limit
            stale.pop(name, None)
        elif domain.spec.max_nodes is not None:
            await _write(context, resource, domain, stale.pop(name, None))
    for name, quota in stale.items():
        await delete(context.home, resource, quota)
        _LOG.info("capacity-quota-deleted", name=name)


def has_condition(status: object, kind: str) -> bool:
    """Return whether a condition of an object's status is true."""
    return any(
        (text(condition, "type"), text(condition, "status")) == (kind, "True")
        for condition in sequence(status, "conditions")
    )


def _quota_name(domain: str) -> str:
    return f"netqos-{domain}"


def _is_named_after_owner(quota: Json) -> bool:
    """Distinguish the controller's object from a renamed copy, which has the same label and owner."""
    return any(
        text(owner, "kind") == DOMAINS.kind
        and _quota_name(text(owner, "name")) == text(quota, "metadata", "name")
        for owner in sequence(quota, "metadata", "ownerReferences")
    )


def _desired_spec(domain: Domain) -> Json | None:
    if domain.spec is None or domain.spec.max_nodes is None:
        return None
    return {
        "selector": domain.spec.node_selector.model_dump(mode="json", by_alias=True, exclude_defaults=True),
        "limits": {"resources": {"nodes": domain.spec.max_nodes}},
    }


async def _write(context: Context, resource: Resource, domain: Domain, observed: Json | None) -> None:
    """Create the object, or replace its whole spec. A server-side apply would merge with foreign fields."""
    name = _quota_name(domain.name)
    ref = domain.ref
    spec = _desired_spec(domain)
    owners = [{"apiVersion": ref.api_version, "kind": ref.kind, "name": ref.name, "uid": ref.uid}]
    try:
        if observed is None:
            metadata = {"name": name, "labels": {MANAGED_BY: NAME}, "ownerReferences": owners}
            body = {"apiVersion": resource.api_version, "kind": KIND, "metadata": metadata, "spec": spec}
            await context.home.create(resource.path(), body)
        elif (dig(observed, "spec"), dig(observed, "metadata", "ownerReferences")) != (spec, owners):
            operations: list[Json] = [
                {"op": "test", "path": "/metadata/uid", "value": text(observed, "metadata", "uid")},
                {"op": "add", "path": "/metadata/ownerReferences", "value": owners},
                {"op": "add", "path": "/spec", "value": spec},
            ]
            await context.home.json_patch(resource.path(name), operations)
    except ApiError as problem:
        reason = problem.message
        if problem.reason == "AlreadyExists":
            reason = "the controller does not manage the existing object of that name; rename or delete it"
        message = f"{KIND} {name} cannot be written, so only the expander enforces maxNodes: {reason}"
        context.events.emit(ref, "CapacityQuotaFailed", message, is_warning=True)
