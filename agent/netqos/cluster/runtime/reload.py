"""Follow the configuration file, so that the controller judges a pod by the rules that the agents apply to it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from netqos.cluster.api.informer import Informer
from netqos.cluster.model.resources import PODS, REVISIONS, Resource
from netqos.cluster.state.context import Context
from netqos.errors import Rejected
from netqos.settings.loader import parse_documents
from netqos.settings.values import Settings
from netqos.sources.config_files import Documents, read_documents
from netqos.telemetry.logs import get_logger

_POLL_S = 1.0

_LOG = get_logger("netqos.cluster.configuration")


async def run(context: Context, informers: Mapping[Resource, Informer[Any]]) -> None:
    """Apply each valid change, and compute all claims again. An invalid file leaves the last good one active."""
    path = context.options.config
    parsed: Documents = ()
    latest = context.settings
    while path is not None:
        try:
            documents = await asyncio.to_thread(read_documents, path)
            if documents != parsed:
                latest, parsed = await asyncio.to_thread(parse_documents, documents), documents
                _apply(context, latest, informers)
        except Rejected as problem:
            first = next(iter(problem.problems), str(problem))
            context.report(
                "ConfigurationInvalid", f"the configuration is invalid, so the last good one stays: {first}"
            )
        if latest.custom_kinds != context.settings.custom_kinds:
            context.report(
                "RestartNeeded",
                "controller.customKinds has changed, and the earlier kinds still apply "
                "(apply the manifests again, and restart the controller)",
            )
        await asyncio.sleep(_POLL_S)


def _apply(context: Context, latest: Settings, informers: Mapping[Resource, Informer[Any]]) -> None:
    active = context.settings
    settings = replace(latest, own_namespace=active.own_namespace, custom_kinds=active.custom_kinds)
    if settings != active:
        context.settings = settings
        for resource in (PODS, REVISIONS, *context.view.workloads):
            informers[resource].list_again()
        _LOG.info("configuration-reloaded")
