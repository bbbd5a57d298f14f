"""Build and parse Pod objects."""

from __future__ import annotations

from typing import Any

from netqos.kube.pods import KubePod, parse_pod

HASH = "a5f3c2d1e0b94876a5f3c2d1e0b94876"


def pod(
    *,
    spec: dict[str, Any] | None = None,
    status: dict[str, Any] | None = None,
    annotations: dict[str, Any] | None = None,
    labels: dict[str, Any] | None = None,
    **metadata: Any,
) -> dict[str, Any]:
    meta = {
        "uid": "u-1",
        "name": "web-0",
        "namespace": "shop",
        "creationTimestamp": "2026-01-02T03:04:05Z",
        "annotations": annotations,
        "labels": labels,
        **metadata,
    }
    running = {
        "phase": "Running",
        "podIP": "10.88.0.7",
        "podIPs": [{"ip": "10.88.0.7"}, {"ip": "FD00::0007"}],
    }
    return {
        "metadata": meta,
        "spec": spec or {"containers": [{}]},
        "status": running if status is None else status,
    }


def read(document: object) -> KubePod:
    parsed = parse_pod(document)
    assert parsed is not None
    assert parsed[1] is not None
    return parsed[1]
