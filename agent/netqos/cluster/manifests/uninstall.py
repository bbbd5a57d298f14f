"""Undo the controller's effects on a cluster. Every step can be repeated.

The webhook configurations go first, because they would block the cluster once nothing serves them. The CRDs stay,
since deleting one deletes its objects.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from http import HTTPStatus

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.congestion.victims import is_own_taint
from netqos.cluster.expander import capacity_quotas
from netqos.cluster.model.documents import Json, dig, mapping, sequence, text
from netqos.cluster.model.keys import MBPS, NAME, STARTUP_TAINT
from netqos.cluster.model.resources import (
    DEPLOYMENTS,
    LEASES,
    MUTATING_WEBHOOKS,
    NODES,
    PODS,
    VALIDATING_WEBHOOKS,
    Resource,
)
from netqos.cluster.model.selectors import taints_of
from netqos.cluster.placement.preemption import GATE, remove_gate
from netqos.cluster.placement.room import UNKNOWN_MBPS
from netqos.errors import NetqosError

_RESOURCES = (MBPS.tx, MBPS.rx)
_PAGE_SIZE = 250
_ATTEMPTS = 10
_TAKEOVER_S = 4.0
"""Long enough for a second replica to take a released Lease."""


async def uninstall(client: Client, namespace: str, *, timeout_s: float) -> AsyncIterator[str]:
    """Yield a line for each finished step. Raises `NetqosError` if a controller still runs after `timeout_s`."""
    for resource in (MUTATING_WEBHOOKS, VALIDATING_WEBHOOKS):
        if await client.delete(resource.path(NAME)):
            yield f"deleted {resource.kind} {NAME}"
    try:
        await client.patch(DEPLOYMENTS.path(NAME, namespace, "scale"), {"spec": {"replicas": 0}})
        yield f"scaled Deployment {namespace}/{NAME} to 0"
    except ApiError as problem:
        if problem.code != HTTPStatus.NOT_FOUND:
            raise
        if not await client.find(LEASES.path(NAME, namespace)):
            yield (
                f"found no controller in namespace {namespace}; if one runs in another, it restores its taints and "
                "offers, so run this again with --namespace"
            )
    await _wait_for_no_leader(client, namespace, timeout_s)
    if managed := await capacity_quotas.find_managed(client):
        resource, quotas = managed
        for name, quota in quotas.items():
            await capacity_quotas.delete(client, resource, quota)
            yield f"deleted {resource.kind} {name}"
    async for step in _remove_gates(client):
        yield step
    async for step in _restore_nodes(client):
        yield step


async def _remove_gates(client: Client) -> AsyncIterator[str]:
    async for pod in _pages(client, PODS, fieldSelector="spec.nodeName="):
        if {"name": GATE} in sequence(pod, "spec", "schedulingGates"):
            namespace, name, uid = (text(pod, "metadata", key) for key in ("namespace", "name", "uid"))
            await remove_gate(client, namespace, name, uid)
            yield f"removed the scheduling gate of pod {namespace}/{name}"


async def _restore_nodes(client: Client) -> AsyncIterator[str]:
    requested = {
        text(pod, "spec", "nodeName") async for pod in _unfinished_pods(client) if _requests_bandwidth(pod)
    }
    kept = 0
    async for node in _pages(client, NODES):
        name = text(node, "metadata", "name")
        if await _remove_taints(client, node):
            yield f"removed the controller's taints from node {name}"
        # A kubelet that restarts fails the pods whose requests exceed the offer, and a pending pod may need any node.
        if requested & {name, ""}:
            await _set_offer(client, name, str(UNKNOWN_MBPS))
            kept += 1
        elif any(resource_name in mapping(node, "status", "capacity") for resource_name in _RESOURCES):
            await _set_offer(client, name, None)
            yield f"removed the bandwidth offer of node {name}"
    if kept:
        yield (
            f"kept the bandwidth offer of {kept} nodes, without a limit, because pods request it; "
            "run this again once they are replaced"
        )


async def _set_offer(client: Client, node: str, amount: str | None) -> None:
    amounts = dict.fromkeys(_RESOURCES, amount)
    status = {"status": {"capacity": amounts, "allocatable": amounts}}
    try:
        await client.patch(NODES.path(node, subresource="status"), status)
    except ApiError as problem:
        if problem.code != HTTPStatus.NOT_FOUND:
            raise


async def _wait_for_no_leader(client: Client, namespace: str, timeout_s: float) -> None:
    """Wait until the Lease stays unchanged, because a leader would put the taints back."""
    start_s = changed_s = time.monotonic()
    seen: object = None
    while lease := await client.find(LEASES.path(NAME, namespace)):
        now_s = time.monotonic()
        holder = text(lease, "spec", "holderIdentity")
        if (version := text(lease, "metadata", "resourceVersion")) != seen:
            if seen is not None and holder and now_s - start_s > timeout_s:
                raise NetqosError(
                    f"{holder} still renews this Lease; the webhooks are gone, but the nodes are unchanged",
                    subject=f"{namespace}/{NAME}",
                    hint="stop every netqos-controller, then run this again",
                )
            seen = version
            changed_s = now_s
        duration_s = (dig(lease, "spec", "leaseDurationSeconds") or 0) if holder else 0
        if now_s - changed_s >= duration_s + _TAKEOVER_S:
            return
        await asyncio.sleep(0.5)


async def _pages(client: Client, resource: Resource, **selectors: str) -> AsyncIterator[Json]:
    """Yield a collection's objects with one page in memory."""
    query = {"limit": str(_PAGE_SIZE), **selectors}
    while True:
        page = await client.get(resource.path(), query=query)
        for item in sequence(page, "items"):
            yield item
        if not (token := text(page, "metadata", "continue")):
            return
        query["continue"] = token


def _unfinished_pods(client: Client) -> AsyncIterator[Json]:
    return _pages(client, PODS, fieldSelector="status.phase!=Succeeded,status.phase!=Failed")


def _requests_bandwidth(pod: Json) -> bool:
    containers = (*sequence(pod, "spec", "containers"), *sequence(pod, "spec", "initContainers"))
    return any(
        name in mapping(container, "resources", "requests") for container in containers for name in _RESOURCES
    )


async def _remove_taints(client: Client, node: Json) -> bool:
    """Return whether there was a taint to remove. The patch replaces the whole list, so it needs the lock."""
    path = NODES.path(text(node, "metadata", "name"))
    for attempts_left in reversed(range(_ATTEMPTS)):
        taints = sequence(node, "spec", "taints")
        kept = [
            entry
            for entry, taint in zip(taints, taints_of(dig(node, "spec")), strict=True)
            if not is_own_taint(taint) and taint.key != STARTUP_TAINT
        ]
        if kept == taints:
            break
        lock = {"resourceVersion": text(node, "metadata", "resourceVersion")}
        try:
            await client.patch(path, {"metadata": lock, "spec": {"taints": kept}})
        except ApiError as problem:
            if problem.code not in {HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND} or not attempts_left:
                raise
            node = await client.find(path) or {}
        else:
            return True
    return False
