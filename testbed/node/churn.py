"""Create and delete pods, and measure the delay from the API server to the kernel's classifier."""

from __future__ import annotations

import itertools
import re
import subprocess
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from testbed.apiserver.client import Api
from testbed.apiserver.kube import pods_path
from testbed.node.realnode import RealNode, wait_until
from testbed.node.scene import Scene

CLASSES: tuple[Mapping[str, Any], ...] = (
    {"annotations": {"koordinator.sh/net-qos-class": "l0"}},
    {"labels": {"koordinator.sh/qosClass": "LS"}, "annotations": {"koordinator.sh/egress-bandwidth": "10M"}},
    {},
)
_ADDRESS = re.compile(r"\b10\.88\.\d+\.\d+\b")
_MAP = "netqos tx4 "
_MAX_PENDING = 4
_CATCH_UP_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressTimes:
    """The monotonic times at which a pod's address appeared in the API and in the nft map."""

    reported_s: float
    classed_s: float

    @property
    def delay_s(self) -> float:
        """The delay, which can be negative if the API watcher thread was scheduled late."""
        return self.classed_s - self.reported_s


class AddressWatcher:
    """A context manager that watches a namespace's pods and the nft map for new addresses."""

    def __init__(self, node: RealNode, namespace: str) -> None:
        """Prepare to watch `namespace` on `node`."""
        self._node = node
        self._namespace = namespace
        self._api = Api(node.server.access.url, node.server.access.ca_file, node.server.access.token)
        self._api_times: dict[str, float] = {}
        self._kernel_times: dict[str, float] = {}
        self._monitor: subprocess.Popen[bytes] | None = None
        self._stopping = False
        self._threads = [threading.Thread(target=one) for one in (self._watch_kernel, self._watch_api)]

    def __enter__(self) -> AddressWatcher:
        """Start watching."""
        monitor = ["stdbuf", "-oL", "nft", "monitor", "new", "elements"]
        self._monitor = self._node.node.popen(monitor, stdout=subprocess.PIPE)
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop watching."""
        assert self._monitor is not None
        self._stopping = True
        self._monitor.kill()
        self._monitor.wait()
        for thread in self._threads:
            thread.join()
        assert self._monitor.stdout is not None
        self._monitor.stdout.close()
        self._api.close()

    def known(self) -> list[AddressTimes]:
        """Return the times for every address seen in the API; `classed_s` is inf if it never reached the map."""
        end_s = time.monotonic() + _CATCH_UP_S
        while not self._api_times.keys() <= self._kernel_times.keys() and time.monotonic() < end_s:
            time.sleep(0.02)
        return [
            AddressTimes(reported_s=reported_s, classed_s=self._kernel_times.get(address, float("inf")))
            for address, reported_s in self._api_times.items()
        ]

    def _watch_kernel(self) -> None:
        assert self._monitor is not None
        assert self._monitor.stdout is not None
        for line in self._monitor.stdout:
            now_s = time.monotonic()
            text = line.decode(errors="replace")
            for address in _ADDRESS.findall(text) if _MAP in text else ():
                self._kernel_times.setdefault(address, now_s)

    def _watch_api(self) -> None:
        path = pods_path(self._namespace)
        listed = self._api.get(path)
        version = listed["metadata"]["resourceVersion"]
        known = {one["status"].get("podIP") for one in listed["items"]}
        while not self._stopping:
            for event in self._api.watch(path, timeout_s=3, resourceVersion=version):
                now_s = time.monotonic()
                version = event["object"]["metadata"]["resourceVersion"]
                address = event["object"].get("status", {}).get("podIP")
                if address not in known | {None} and event["type"] != "DELETED":
                    self._api_times.setdefault(address, now_s)


def churn(scene: Scene, *, pods: int, seconds: float) -> int:
    """Keep `pods` pods of three levels running, continually replacing the oldest; return the number created.

    Only a few pods are pending at a time, so a slow machine creates fewer pods instead of delaying all of them.
    """
    alive: list[str] = []
    began_s = time.monotonic()
    for number in itertools.count():
        name = f"churn-{number}"
        scene.pods.create(name, **CLASSES[number % len(CLASSES)])
        alive.append(name)
        wait_until(lambda: _pending(scene) <= _MAX_PENDING, "pods start", 60)
        if len(alive) < pods:
            began_s = time.monotonic()
        else:
            scene.pods.delete(alive.pop(0), wait=False)
        if time.monotonic() - began_s > seconds:
            return number + 1
    raise AssertionError("unreachable")


def _pending(scene: Scene) -> int:
    listed = scene.kube.api.get(pods_path(scene.kube.namespace))["items"]
    return sum(one["status"].get("phase") == "Pending" for one in listed)
