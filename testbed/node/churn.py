"""Create and delete pods, and measure the delay from the end of their CNI chain to their shaping."""

from __future__ import annotations

import itertools
import math
import re
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from netqos.kube.cni_result import CniResult, parse_result
from testbed.apiserver.kube import pods_path
from testbed.node.real_node import RealNode, wait_until
from testbed.node.scene import Scene

CLASSES: tuple[Mapping[str, Any], ...] = (
    {"annotations": {"koordinator.sh/net-qos-class": "l0"}},
    {"labels": {"koordinator.sh/qosClass": "LS"}, "annotations": {"koordinator.sh/egress-bandwidth": "10M"}},
    {},
)
_MONITORS = {
    "nft monitor new elements": r"netqos tx4 \{ (10\.88\.\d+\.\d+)",
    "tc monitor": r"^added filter dev (veth\w+) .*pref 65106",
}
"""The commands that show a pod being shaped, and the patterns of its address and its device."""
_RESULTS = "/var/lib/cni/results"
_MAX_PENDING = 4
_CATCH_UP_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressTimes:
    """The Unix times at which libcni wrote a pod's result, and at which the tc backend shaped both its directions."""

    connected_s: float
    shaped_s: float

    @property
    def delay_s(self) -> float:
        """The time for which the pod could have sent or received unshaped."""
        return max(0.0, self.shaped_s - self.connected_s)


class AddressWatcher:
    """A context manager that watches for new CNI results, new elements of the nft map, and new IFB redirects."""

    def __init__(self, node: RealNode) -> None:
        """Prepare to watch `node`."""
        self._node = node
        self._results: dict[Path, tuple[CniResult, float]] = {}
        self._kernel_times: dict[str, float] = {}
        self._stack = ExitStack()
        self._stopping = threading.Event()

    def __enter__(self) -> AddressWatcher:
        """Start watching."""
        self._began_s = time.time()
        for command, pattern in _MONITORS.items():
            monitor = self._node.node.popen(["stdbuf", "-oL", *command.split()], stdout=subprocess.PIPE)
            self._stack.enter_context(monitor)
            self._start(partial(self._watch_kernel, monitor, pattern), stop=monitor.kill)
        self._start(self._watch_results, stop=self._stopping.set)
        return self

    def __exit__(self, *_: object) -> None:
        """Stop watching."""
        self._stack.close()

    def known(self) -> list[AddressTimes]:
        """Return the times of every new pod in order; `shaped_s` is inf if it was never shaped."""
        end_s = time.monotonic() + _CATCH_UP_S
        self._read_results()
        results = sorted(self._results.values(), key=lambda result: result[1])
        while True:
            times = [
                AddressTimes(connected_s=at_s, shaped_s=self._shaped_s(result)) for result, at_s in results
            ]
            if all(math.isfinite(pod.shaped_s) for pod in times) or time.monotonic() > end_s:
                return times
            time.sleep(0.02)

    def _shaped_s(self, result: CniResult) -> float:
        veth = next(device for device in result.devices if device.startswith("veth"))
        return max(self._kernel_times.get(key, math.inf) for key in (*result.addresses, veth))

    def _start(self, watch: Callable[[], None], *, stop: Callable[[], None]) -> None:
        thread = threading.Thread(target=watch)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(stop)

    def _watch_kernel(self, monitor: subprocess.Popen[bytes], pattern: str) -> None:
        assert monitor.stdout is not None
        for line in monitor.stdout:
            if match := re.search(pattern, line.decode(errors="replace")):
                self._kernel_times.setdefault(match[1], time.time())

    def _watch_results(self) -> None:
        while not self._stopping.wait(0.5):  # a file lasts as long as its pod
            self._read_results()

    def _read_results(self) -> None:
        for file in set(self._node.machine.path(_RESULTS).iterdir()) - self._results.keys():
            with suppress(FileNotFoundError):
                result = parse_result(file.read_bytes())
                written_s = file.stat().st_mtime
                if result is not None and written_s >= self._began_s:
                    self._results[file] = result, written_s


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
    return sum(pod["status"].get("phase") == "Pending" for pod in listed)
