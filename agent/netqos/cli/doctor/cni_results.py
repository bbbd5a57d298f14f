"""Check that the daemon can learn the addresses of starting pods (`netqos.sources.cni_results`)."""

from __future__ import annotations

from netqos.cli.doctor.check import Check, Host, ok, warn
from netqos.model.inputs import Toggle
from netqos.settings.values import Settings
from netqos.sources.environment import is_in_cluster, resolve_kubernetes_auto

NAME = "CNI results"
_LOST = "a starting pod has neither its level nor its limits until the kubelet reports its address"


def check(host: Host, settings: Settings) -> list[Check]:
    """Check the folder, if Kubernetes is on."""
    if resolve_kubernetes_auto(settings, in_cluster=is_in_cluster()).kubernetes.enable is not Toggle.ON:
        return []
    folder = settings.paths.cni_results
    hint = (
        "name the container runtime's folder in the chart value cniResults, or on a host in paths.cniResults"
    )
    try:
        is_empty = not any((host.root / folder.relative_to("/")).iterdir())
    except OSError as problem:
        return [warn(NAME, f"cannot read {folder} ({problem.strerror}), so {_LOST}", hint)]
    if is_empty:
        text = f"{folder} is empty; if pods with their own network run here, their results are elsewhere, and {_LOST}"
        return [warn(NAME, text, hint)]
    return [ok(NAME, f"{folder} gives the addresses of starting pods")]
