"""Resolve the settings that depend on this process's environment, since many nodes share one configuration."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from netqos.kube.credentials import SERVICE_ACCOUNT
from netqos.model.inputs import Toggle
from netqos.settings.values import Settings


def is_in_cluster(environ: Mapping[str, str] = os.environ, service_account: Path = SERVICE_ACCOUNT) -> bool:
    """Return whether this process runs in a pod."""
    return bool(environ.get("KUBERNETES_SERVICE_HOST")) or (service_account / "token").exists()


def decided(settings: Settings, *, in_cluster: bool) -> Settings:
    """Resolve `kubernetes.enable: auto` to on or off."""
    if settings.kubernetes.enable is not Toggle.AUTO:
        return settings
    enable = Toggle.ON if in_cluster else Toggle.OFF
    return replace(settings, kubernetes=replace(settings.kubernetes, enable=enable))
