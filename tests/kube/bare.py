"""An API server without the NodeSLO CRD, shared by the tests that install it themselves or need it absent.

Its other peculiarities disturb none of them: it restricts the system priority classes as GKE does, and it has no
watch cache for pods.
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

from testbed.apiserver.client import Api, ApiError
from testbed.apiserver.crds import CRDS
from testbed.apiserver.kube import NODESLOS
from testbed.apiserver.launch import without_watch_cache
from testbed.waiting import wait_until
from tests.kube.koordinator_crd import NAME

_CRITICAL = {
    "scopeName": "PriorityClass",
    "operator": "In",
    "values": ["system-node-critical", "system-cluster-critical"],
}
_QUOTA_PLUGIN = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "ResourceQuotaConfiguration",
    "limitedResources": [{"resource": "pods", "matchScopes": [_CRITICAL]}],
}
_ADMISSION = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AdmissionConfiguration",
    "plugins": [{"name": "ResourceQuota", "configuration": _QUOTA_PLUGIN}],
}


def flags(folder: Path) -> list[str]:
    """Write the admission configuration to `folder`, and return the server's flags."""
    admission = folder / "admission.json"
    admission.write_text(json.dumps(_ADMISSION), encoding="utf-8")
    return [f"--admission-control-config-file={admission}", without_watch_cache("pods")]


def remove_crd(api: Api) -> None:
    """Delete the NodeSLO CRD if it exists, and wait until the server has forgotten it."""
    with contextlib.suppress(ApiError):
        api.delete(f"{CRDS}/{NAME}")
    wait_until(lambda: _is_absent(api, f"{CRDS}/{NAME}") and _is_absent(api, NODESLOS))


def _is_absent(api: Api, path: str) -> bool:
    try:
        api.get(path)
    except ApiError as problem:
        return problem.status == 404
    return False
