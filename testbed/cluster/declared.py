"""A declared workload kind in the manner of Kubeflow's MPIJob: one launcher and a number of workers."""

from __future__ import annotations

import json
from pathlib import Path

from netqos.cluster.manifests.installation import CustomResource
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects
from testbed.permissions import L0_FOR_ALL


def start_with_mpi_jobs(
    controllers: Controllers, objects: Objects, folder: Path, *flags: str, replicas: int = 1
) -> str:
    """Install and declare the kind in a group of its own, start the replicas, and return the kind's apiVersion."""
    group = f"{objects.unique('mpi')}.example.org"
    scale = {"specReplicasPath": ".spec.workers", "statusReplicasPath": ".status.workers"}
    objects.custom_kind(f"{group}/v1", "MPIJob", subresources={"status": {}, "scale": scale})
    parts = [{"replicas": "spec.workers", "template": "spec.worker"}, {"template": "spec.launcher"}]
    config = folder / "netqos.yaml"
    kinds = [{"resource": f"mpijobs.v1.{group}", "parts": parts}]
    config.write_text(
        json.dumps({"controller": {"customKinds": kinds}, "policy": {"namespaces": L0_FOR_ALL}})
    )
    resources = [CustomResource(group=group, plural="mpijobs")]
    controllers.start(f"--config={config}", *flags, replicas=replicas, custom_resources=resources)
    return f"{group}/v1"
