"""The status writes of kubelets, for Nodes that are only objects. No container runs."""

from __future__ import annotations

import contextlib
import threading

import urllib3

from testbed.apiserver.client import Api, ApiError, Document
from testbed.apiserver.kube import pods_path

_RUNNING = {
    "phase": "Running",
    "conditions": [
        {"type": condition_type, "status": "True"}
        for condition_type in ("PodScheduled", "ContainersReady", "Ready")
    ],
}


class SimulatedKubelets:
    """A thread that reports every bound pod as ready, and removes it once it is terminating."""

    def __init__(self, api: Api) -> None:
        self._api = api.as_user(api.token)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()
        self._api.close()

    def _run(self) -> None:
        query = {"fieldSelector": "spec.nodeName!="}
        while not self._stopped.is_set():
            try:
                # Short watches, because a blocked read cannot be interrupted.
                for event in self._api.watch("/api/v1/pods", timeout_s=1, **query):
                    if event["type"] == "ERROR":
                        query.pop("resourceVersion", None)
                        break
                    if event["type"] != "DELETED":
                        self._sync(event["object"])
                    if event["type"] != "ADDED" or "resourceVersion" in query:
                        query["resourceVersion"] = event["object"]["metadata"]["resourceVersion"]
            except (ApiError, urllib3.exceptions.HTTPError):
                query.pop("resourceVersion", None)
                self._stopped.wait(0.5)

    def _sync(self, pod: Document) -> None:
        meta = pod["metadata"]
        path = pods_path(meta["namespace"], meta["name"])
        with contextlib.suppress(ApiError):  # the pod is gone
            if meta.get("deletionGracePeriodSeconds"):
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": meta["uid"]}}
                self._api.call("DELETE", path, options)
            elif pod["status"].get("phase") == "Pending":
                self._api.patch(f"{path}/status", {"status": _RUNNING})
