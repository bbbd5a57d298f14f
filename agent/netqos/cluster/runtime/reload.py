"""Follow the configuration file, so that the controller judges a pod by the rules that the agents apply to it."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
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
_CHECK_S = 60.0
_REJECTED = 5
"""The exit code of netqosd for an invalid configuration. Its other failures concern the host."""

_LOG = get_logger("netqos.cluster.configuration")


async def run(context: Context, informers: Mapping[Resource, Informer[Any]]) -> None:
    """Apply each valid change, and compute all claims again. An invalid file leaves the last good one active."""
    path = context.options.config
    checked: Documents = ()
    latest = context.settings
    problem = ""
    while path is not None:
        try:
            documents = await asyncio.to_thread(read_documents, path)
            if documents != checked:
                problem = await _agents_objection(path)
                if documents != await asyncio.to_thread(read_documents, path):
                    continue
                checked = documents
                if not problem:
                    latest = await asyncio.to_thread(parse_documents, documents)
                    _apply(context, latest, informers)
        except Rejected as rejection:
            checked = ()
            problem = next(iter(rejection.problems), str(rejection))
        if problem:
            context.report(
                "ConfigurationInvalid",
                f"the configuration is invalid, so running agents and replicas keep their last good one: {problem}",
            )
        if latest.custom_kinds != context.settings.custom_kinds:
            context.report(
                "RestartNeeded",
                "controller.customKinds has changed, and the earlier kinds still apply "
                "(apply the manifests again, and restart the controller)",
            )
        await asyncio.sleep(_POLL_S)


async def _agents_objection(path: Path) -> str:
    """Return the first error of `netqosd --check-config`, which loads the backends and so needs its own process."""
    command = (sys.executable, "-m", "netqos.cli.daemon", "--check-config", f"--config={path}")
    done = await asyncio.to_thread(
        subprocess.run, command, capture_output=True, text=True, check=False, timeout=_CHECK_S
    )
    return (done.stderr + done.stdout).partition("\n")[0] if done.returncode == _REJECTED else ""


def _apply(context: Context, latest: Settings, informers: Mapping[Resource, Informer[Any]]) -> None:
    active = context.settings
    settings = replace(latest, own_namespace=active.own_namespace, custom_kinds=active.custom_kinds)
    if settings != active:
        context.settings = settings
        context.view.set_pools(settings.pools)
        for resource in (PODS, REVISIONS, *context.view.workloads):
            informers[resource].list_again()
        _LOG.info("configuration-reloaded")
