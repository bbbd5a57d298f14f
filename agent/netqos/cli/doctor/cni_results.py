"""Check that the daemon can learn the addresses of starting pods (`netqos.sources.cni_results`)."""

from __future__ import annotations

import os

from netqos.cli.doctor.check import Check, Host, ok, warn
from netqos.model.inputs import Toggle
from netqos.settings.values import Settings
from netqos.sources.cni_results import CniResults
from netqos.sources.environment import is_in_cluster, resolve_kubernetes_auto

NAME = "CNI results"
_LOST = "a starting pod has neither its level nor its limits until the kubelet reports its address"


def check(host: Host, settings: Settings, *, may_have_pods: bool) -> list[Check]:
    """Check the folder, if Kubernetes is on. It is rightly empty while no pod has a network of its own."""
    if resolve_kubernetes_auto(settings, in_cluster=is_in_cluster()).kubernetes.enable is not Toggle.ON:
        return []
    folder = settings.paths.cni_results
    hint = (
        "name the container runtime's folder in the chart value cniResults, or on a host in paths.cniResults"
    )
    path = host.root / folder.relative_to("/")
    try:
        os.scandir(path).close()
    except OSError as problem:
        return [warn(NAME, f"cannot read {folder} ({problem.strerror}), so {_LOST}", hint)]
    if any(result.addresses for result in CniResults(path, lambda: None).newest_first()):
        return [ok(NAME, f"{folder} gives the addresses of starting pods")]
    if not may_have_pods:
        return [ok(NAME, f"{folder} has no result yet, and no pod with its own network runs here")]
    return [
        warn(NAME, f"{folder} has no usable result; if pods with their own network run here, {_LOST}", hint)
    ]
