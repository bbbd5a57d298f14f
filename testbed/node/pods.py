"""Real pods: created through the API, run by the kubelet and connected by the CNI."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from netqos.rig.namespaces import NamespaceHandle
from testbed.apiserver.client import ApiError, Document
from testbed.apiserver.kube import Kube, Texts, pods_path
from testbed.node.pod_image import NAME
from testbed.node.real_node import RealNode, wait_until

RUNNING_S = 60.0
GONE_S = 90.0

# Exits at once on SIGTERM. A grace period of 0 would remove the API object before the pod has stopped.
IDLE = ("sh", "-c", "trap 'exit 0' TERM; sleep 1000000000 & wait")
GUARANTEED = {name: {"cpu": "10m", "memory": "16Mi"} for name in ("requests", "limits")}
BURSTABLE = {"requests": {"cpu": "10m"}}
SENDING = {"requests": {"cpu": "500m"}}
"""For a pod that runs its own sender: with less CPU weight it could starve, unseen by the stall witness."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pod:
    """A running pod. `inside` is its network namespace, which is the node's for a host-network pod."""

    name: str
    namespace: str
    uid: str
    address: str
    inside: NamespaceHandle

    @property
    def full_name(self) -> str:
        """The `namespace/name` form that netqosctl takes."""
        return f"{self.namespace}/{self.name}"


def _spec(command: Sequence[str], resources: Mapping[str, object] | None) -> Document:
    container = {
        "name": "main",
        "image": NAME,
        "imagePullPolicy": "Never",
        "command": list(command),
        "resources": dict(resources or {}),
    }
    return {"containers": [container], "terminationGracePeriodSeconds": 1}


class Pods:
    """The pods of one test on a node."""

    def __init__(self, node: RealNode, kube: Kube) -> None:
        """Manage pods in the namespace of `kube`."""
        self._node = node
        self._kube = kube
        self._running: dict[str, Pod] = {}

    @property
    def wire(self) -> NamespaceHandle:
        """The external host."""
        return self._node.wire

    def place(self, name: str) -> NamespaceHandle:
        """Return the network namespace in which a pod's traffic is generated."""
        return self._running[name].inside

    def __getitem__(self, name: str) -> Pod:
        """Return a pod that `wait_running` has seen."""
        return self._running[name]

    @property
    def names(self) -> frozenset[str]:
        """The names of the pods that `wait_running` has seen."""
        return frozenset(self._running)

    def create(
        self,
        name: str,
        *,
        labels: Texts | None = None,
        annotations: Texts | None = None,
        command: Sequence[str] = IDLE,
        resources: Mapping[str, object] | None = None,
        **spec: Any,
    ) -> None:
        """Create a pod without waiting. `spec` is merged into the pod's spec."""
        pod_spec = _spec(command, resources) | spec
        self._kube.create_pod(name, phase=None, labels=labels, annotations=annotations, spec=pod_spec)

    def start(self, name: str, **options: Any) -> Pod:
        """Create a pod and wait until it runs."""
        self.create(name, **options)
        return self.wait_running(name)

    def start_job(self, name: str, count: int, *, resources: Mapping[str, object] | None = None) -> None:
        """Create a Job with `count` pods on this node, and wait until they run. It needs the Job controller."""
        api, namespace = self._kube.api, self._kube.namespace
        pod_spec = _spec(IDLE, resources) | {"nodeName": self._kube.node, "restartPolicy": "Never"}
        job = {"metadata": {"name": name}, "spec": {"parallelism": count, "template": {"spec": pod_spec}}}
        api.create(f"/apis/batch/v1/namespaces/{namespace}/jobs", job)

        def created() -> list[Document]:
            return list(api.get(pods_path(namespace), labelSelector=f"job-name={name}")["items"])

        wait_until(lambda: len(created()) == count, f"Job {name} has its pods", RUNNING_S)
        for pod in created():
            self.wait_running(pod["metadata"]["name"])

    def wait_running(self, name: str) -> Pod:
        """Wait until a pod is running and has an address."""

        def is_running() -> bool:
            status = self._get(name)["status"]
            return status.get("phase") == "Running" and "podIP" in status

        wait_until(is_running, f"pod {name} runs", RUNNING_S)
        document = self._get(name)
        uid = document["metadata"]["uid"]
        address = document["status"]["podIP"]
        on_host = document["spec"].get("hostNetwork", False)
        inside = self._node.node if on_host else NamespaceHandle(self._network_of(uid), address=address)
        pod = Pod(
            name=name,
            namespace=self._kube.namespace,
            uid=uid,
            address=address,
            inside=inside,
        )
        self._running[name] = pod
        return pod

    def delete(self, *names: str, wait: bool = True) -> None:
        """Delete pods and, with `wait`, wait until they are gone."""
        for name in names:
            known = self._running.pop(name, None)
            if known is not None and known.inside is not self._node.node:
                known.inside.leave()
            try:
                self._kube.terminate_pod(name)
            except ApiError as error:
                if error.status != 404:  # a pod that was already terminating can vanish at any moment
                    raise
        if wait:
            wait_until(lambda: all(map(self._is_gone, names)), f"pods {names} are gone", GONE_S)

    def close(self) -> None:
        """Delete all pods in the namespace and wait until they are gone."""
        listed = self._kube.api.get(pods_path(self._kube.namespace))["items"]
        self.delete(*(listed_pod["metadata"]["name"] for listed_pod in listed))

    def _get(self, name: str) -> Document:
        return self._kube.api.get(pods_path(self._kube.namespace, name))

    def _is_gone(self, name: str) -> bool:
        try:
            self._get(name)
        except ApiError as error:
            return error.status == 404
        return False

    def _network_of(self, uid: str) -> Path:
        """Return the network namespace of a pod's current sandbox. Those of earlier sandboxes no longer exist."""
        kind, pod = (f'labels."{name}"==' for name in ("io.cri-containerd.kind", "io.kubernetes.pod.uid"))
        ctr = self._node.containerd.ctr
        for identity in ctr("containers", "ls", "-q", f"{kind}sandbox,{pod}{uid}").split():
            linux = json.loads(ctr("containers", "info", identity))["Spec"]["linux"]
            (path,) = [
                namespace["path"] for namespace in linux["namespaces"] if namespace["type"] == "network"
            ]
            netns_path = self._node.machine.path(path)
            if netns_path.exists():
                return netns_path
        raise LookupError(f"no sandbox of pod {uid}")
