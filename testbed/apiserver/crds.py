"""CustomResourceDefinitions on a test API server."""

from __future__ import annotations

import time

import yaml

from testbed.apiserver.client import Api, ApiError, Document
from testbed.apiserver.kube import NODESLOS
from testbed.environment import ROOT

CRD_FILE = ROOT / "daemonset" / "crd" / "crd-nodeslo.yaml"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


def is_served(api: Api, path: str = NODESLOS) -> bool:
    """Return whether a custom resource can be listed, which begins a moment after its CRD is created or changed."""
    try:
        api.get(path)
    except ApiError as problem:
        if problem.status not in {404, 429, 503}:
            raise
        return False
    return True


def install_crd(api: Api, *, timeout_s: float = 20) -> None:
    """Create the CRD of NodeSLO and wait until objects can be written quickly.

    The server delays the first write that comes within 2 s after a CRD is established; that write is made here.
    """
    crd: Document = yaml.safe_load(CRD_FILE.read_text(encoding="utf-8"))
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
    warm = {"apiVersion": "slo.koordinator.sh/v1alpha1", "kind": "NodeSLO", "metadata": {"name": "warm-up"}}
    end_s = time.monotonic() + timeout_s
    while True:
        try:
            api.create(NODESLOS, warm)
            break
        except ApiError as problem:
            if problem.status != 404 or time.monotonic() > end_s:
                raise
        time.sleep(0.05)
    api.delete(f"{NODESLOS}/warm-up")
