"""Find the project and the LimitRanges of a namespace, even if they were created a moment ago."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from netqos.cluster.admission.pods import Membership
from netqos.cluster.api.client import ApiError
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import mapping
from netqos.cluster.model.keys import PROJECT_LABEL
from netqos.cluster.model.limit_ranges import NO_FIELDS, parse_limit_range
from netqos.cluster.model.resources import LIMIT_RANGES, NAMESPACES, PROJECTS
from netqos.cluster.model.review import Temporary
from netqos.cluster.state.context import Context

_READ_S = 1.0
_CATCH_UP_S = 2.0
"""Both waits must leave time for a reservation within the webhook's timeout of 10 s."""


async def membership(context: Context, namespace: str) -> Membership | None:
    """Return the project of a namespace, or None if nothing is restricted there.

    `kubectl apply` of a project, its namespace and a workload can outrun the watches. On a cache miss this function
    asks the API server and then waits for the cache, because the quota check reads the cache too.
    """
    view = context.view
    if view.namespaces.get(namespace) is None:
        try:
            namespace_document = await context.home.find(NAMESPACES.path(namespace), timeout_s=_READ_S)
        except ApiError as problem:
            return _unusable(
                "", Temporary(f"namespace {namespace} cannot be read: {problem.message} (try again)")
            )
        label = mapping(namespace_document, "metadata", "labels").get(PROJECT_LABEL)
        if label is not None and not await _caught_up(context, lambda: view.namespaces.get(namespace)):
            return _unusable(
                label, Temporary(f"the controller has not seen namespace {namespace} yet (try again)")
            )
    name = view.project_name(namespace)
    if name is None:
        return None
    if not name:
        return _unusable(
            name, f"namespace {namespace} has an empty label {PROJECT_LABEL} (name a project in it)"
        )
    if view.projects.get(name) is None and (refusal := await _refuse_missing(context, namespace, name)):
        return _unusable(name, refusal)
    project = view.projects.get(name)
    if project is None or project.spec is None:
        error = "it was deleted" if project is None else project.error
        return _unusable(name, f"NetworkProject {name} is invalid: {error} (ask its owner to correct it)")
    return Membership(name=name, spec=project.spec)


async def catch_up_with_limit_ranges(context: Context, namespace: str) -> None:
    """Wait until the view has a namespace's current LimitRanges. If they cannot be read, the view's apply."""
    try:
        documents = await context.home.list(LIMIT_RANGES.path(namespace=namespace), timeout_s=_READ_S)
    except ApiError:
        return
    defaulted = NO_FIELDS.union(*(parse_limit_range(document).defaulted for document in documents))
    await _caught_up(context, lambda: context.view.defaulted_fields(namespace) == defaulted or None)


async def _refuse_missing(context: Context, namespace: str, name: str) -> str | None:
    """Say why a project is not in the cache, or return None once it has arrived."""
    subject = f"namespace {namespace} belongs to NetworkProject {name}, which"
    try:
        project_document = await context.hub.find(PROJECTS.path(name), timeout_s=_READ_S)
    except ApiError as problem:
        return Temporary(f"{subject} cannot be read: {problem.message} (try again)")
    if project_document is None:
        place = "" if context.hub is context.home else " on the hub"
        return f"{subject} does not exist{place} (create the project, or correct the namespace's label {PROJECT_LABEL})"
    is_seen = await _caught_up(context, lambda: context.view.projects.get(name))
    return None if is_seen else Temporary(f"{subject} the controller has not seen yet (try again)")


async def _caught_up(context: Context, find: Callable[[], object]) -> bool:
    now = asyncio.get_running_loop().time
    end_s = now() + _CATCH_UP_S
    with Trigger(context.view.namespaces, context.view.projects, context.view.limit_ranges) as trigger:
        while find() is None and now() < end_s:
            await trigger.wait(max_s=end_s - now(), min_s=0)
    return find() is not None


def _unusable(name: str, problem: str) -> Membership:
    return Membership(name=name, spec=None, problem=problem)
