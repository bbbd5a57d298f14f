"""Resolve the settings that depend on this process's environment, since many nodes share one configuration."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from netqos.errors import Rejected
from netqos.kube.credentials import SERVICE_ACCOUNT, own_namespace
from netqos.model.inputs import Toggle
from netqos.model.texts import format_value
from netqos.parsing.scalars import listen_address
from netqos.settings.values import Settings

METRICS_LISTEN = "NETQOS_METRICS_LISTEN"
METRICS_LOCAL = "NETQOS_METRICS_LOCAL"
KUBECONFIG_DEFAULT = "default: $KUBECONFIG, ~/.kube/config, or the pod's service account"

_BRACKETED_V4 = re.compile(r"\[([0-9.]+)\]")


def metrics_listen(configured: str | None, environ: Mapping[str, str] = os.environ) -> str | None:
    """Return the metrics address: NETQOS_METRICS_LISTEN if set, else `configured`. None keeps metrics off.

    `[address]:port` is accepted for IPv4 too, because a manifest cannot know its pod's address family. Raise
    `Rejected` if the variable is not a listen address.
    """
    value = environ.get(METRICS_LISTEN, "").strip()
    if configured is None or not value:
        return configured
    try:
        return listen_address(_BRACKETED_V4.sub(r"\1", value))
    except Rejected as problem:
        raise Rejected(
            f"the variable {METRICS_LISTEN}: {problem.message}",
            subject="environment",
            hint="correct or remove the variable; without it, metrics.listen applies",
        ) from None


def metrics_are_local(environ: Mapping[str, str] = os.environ) -> bool:
    """Check whether NETQOS_METRICS_LOCAL keeps /metrics to clients on the node. Raise `Rejected` if it is invalid."""
    value = environ.get(METRICS_LOCAL, "").strip().lower()
    if value not in {"", "true", "false"}:
        raise Rejected(
            f"the variable {METRICS_LOCAL}: {format_value(value)}; allowed: true or false",
            subject="environment",
            hint="correct or remove the variable; without it, /metrics answers every client",
        )
    return value == "true"


def is_in_cluster(environ: Mapping[str, str] = os.environ, service_account: Path = SERVICE_ACCOUNT) -> bool:
    """Return whether this process runs in a pod."""
    return bool(environ.get("KUBERNETES_SERVICE_HOST")) or (service_account / "token").exists()


def find_kubeconfig(given: Path | str | None) -> Path | None:
    """Choose as kubectl does: `given`, `$KUBECONFIG`, then ~/.kube/config. None selects the pod's service account."""
    if named := given or os.environ.get("KUBECONFIG"):
        return Path(named)
    default = os.path.expanduser("~/.kube/config")  # noqa: PTH111 Path.home raises for a user without a home
    return Path(default) if os.access(default, os.F_OK) else None


def resolve_kubernetes_auto(settings: Settings, *, in_cluster: bool) -> Settings:
    """Resolve `kubernetes.enable: auto` to on or off, and add the namespace of the agent's pod."""
    if in_cluster:
        settings = replace(settings, own_namespace=own_namespace())
    if settings.kubernetes.enable is not Toggle.AUTO:
        return settings
    enable = Toggle.ON if in_cluster else Toggle.OFF
    return replace(settings, kubernetes=replace(settings.kubernetes, enable=enable))
