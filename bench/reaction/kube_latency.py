"""kube-latency: the delay from an API write to the kernel change, cold start and memory, with 500 pods."""

from __future__ import annotations

import math
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any

from bench.harness import crowd
from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from bench.harness.process_cost import resident_mib
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from testbed.apiserver.kube import Kube
from testbed.apiserver.server import ApiServer
from testbed.faults.relay import Relay
from testbed.setups.watching_node import EGRESS, cluster

PODS = 500
SAMPLES = 100

_ADDRESSES = crowd.addresses(PODS + SAMPLES)
"""Each has a veth from the start, also those of the pods that are added later."""
_CEIL = re.compile(r"ceil (\w+)")
_ADDRESS = re.compile(r"\b10\.77\.\d+\.\d+\b")
_WAIT_S = 5.0


class Monitor:
    """Runs a kernel monitor command and records when each match of a pattern first appears."""

    def __init__(self, rig: Rig, command: Sequence[str], word: re.Pattern[str]) -> None:
        """Start the command on the rig's node."""
        self._word = word
        self._times: dict[str, float] = {}
        self._changed = threading.Condition()
        self._process = rig.node.popen(["stdbuf", "-oL", *command], stdout=subprocess.PIPE)
        threading.Thread(target=self._listen, daemon=True).start()

    def wait(self, word: str) -> float:
        """Return the time at which `word` first appeared, or inf if it does not within 5 s."""
        with self._changed:
            self._changed.wait_for(lambda: word in self._times, _WAIT_S)
            return self._times.get(word, float("inf"))

    def close(self) -> None:
        """Stop the command."""
        self._process.kill()
        self._process.wait()

    def _listen(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            now_s = time.monotonic()
            with self._changed:
                for word in self._word.findall(line.decode(errors="replace")):
                    self._times.setdefault(word, now_s)
                self._changed.notify_all()


def kube_latency(options: Options) -> list[Figure]:
    """Measure annotation, new pod and NodeSLO latency, and cold start and memory with 500 pods."""
    del options
    with ExitStack() as stack:
        server, kube = stack.enter_context(cluster())
        rig = stack.enter_context(Rig(pods=(crowd.NAME,)))
        stack.enter_context(Relay(rig, int(server.access.url.rpartition(":")[2])))
        say(f"kube-latency: {PODS} pods")
        crowd.add_devices(rig, len(_ADDRESSES))
        for number, address in enumerate(_ADDRESSES[:PODS]):
            kube.create_pod(f"pod-{number}", ips=[address], annotations={EGRESS: "10M"})
        daemon = Daemon(rig, _document(kube, server))
        started_s = _cold_start(rig, daemon)
        try:
            figures = [_one("cold start to everything enforced", "s", started_s, 3), *_latencies(rig, kube)]
            return [*figures, *_memory(daemon)]
        finally:
            daemon.stop()


def _document(kube: Kube, server: ApiServer) -> dict[str, Any]:
    return {
        "node": {"name": kube.node, "bandwidth": {"tx": "900M", "rx": "800M"}},
        "policy": {"enable": True},
        "kubernetes": {"enable": True, "kubeconfig": str(server.access.kubeconfig)},
    }


def _cold_start(rig: Rig, daemon: Daemon) -> float:
    """Return the seconds from process start until every pod has its class."""
    start_s = time.monotonic()
    daemon.spawn()
    while time.monotonic() < start_s + 60:
        shown = rig.node.run(["tc", "class", "show", "dev", rig.uplink]).stdout
        if shown.count("ceil 10Mbit") >= PODS:
            return time.monotonic() - start_s
        time.sleep(0.02)
    daemon.check()
    return float("inf")


def _latencies(rig: Rig, kube: Kube) -> Iterator[Figure]:
    time.sleep(3)
    classes = Monitor(rig, ["tc", "monitor"], _CEIL)
    elements = Monitor(rig, ["nft", "monitor", "elements"], _ADDRESS)
    time.sleep(0.5)

    def annotate(number: int) -> str:
        kube.annotate_pod(f"pod-{number}", {EGRESS: f"{20_001 + number}k"})
        return f"{20_001 + number}Kbit"

    def bind(number: int) -> None:
        kube.create_pod(f"new-{number}", phase=None)

    def report(number: int) -> str:
        address = _ADDRESSES[PODS + number]
        kube.report_pod(f"new-{number}", ips=[address], phase="Running")
        return address

    def level(number: int) -> str:
        ceiling = f"{300_001 + number}k"
        kube.patch_slo({"resourceQOSStrategy": {"beClass": {"networkQOS": {"egressLimit": ceiling}}}})
        return f"{300_001 + number}Kbit"

    try:
        yield from _figures("annotation patched to class changed", _sample(classes, annotate), (25, 100))
        yield from _figures("pod IP assigned to classified", _sample(elements, report, bind), (None, 100))
        kube.create_slo({"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True}}}})
        time.sleep(1)
        yield from _figures("NodeSLO patched to levels changed", _sample(classes, level), (None, 100))
    finally:
        classes.close()
        elements.close()


def _sample(
    monitor: Monitor, write: Callable[[int], str], before: Callable[[int], None] = lambda _number: None
) -> list[float]:
    """Return latencies in milliseconds, timed from before each write. `before` gets 100 ms to settle."""
    latencies_ms = []
    for number in range(SAMPLES):
        before(number)
        time.sleep(0.1)
        start_s = time.monotonic()
        latencies_ms.append(1000 * (monitor.wait(write(number)) - start_s))
    return latencies_ms


def _figures(
    what: str, latencies_ms: list[float], maximum: tuple[float | None, float | None]
) -> Iterator[Figure]:
    ordered = sorted(latencies_ms)
    for name, share, limit in (("p50", 0.5, maximum[0]), ("p99", 0.99, maximum[1])):
        value = ordered[math.ceil(share * len(ordered)) - 1]  # the nearest rank
        yield _one(f"{what}: {name}", "ms", value, limit)


def _memory(daemon: Daemon) -> Iterator[Figure]:
    yield _one(f"memory with {PODS} pods", "MiB", resident_mib(daemon.pid), 120)


def _one(what: str, unit: str, value: float, maximum: float | None) -> Figure:
    target = None if maximum is None else at_most(maximum)
    return Figure(bench="kube-latency", what=what, unit=unit, runs=(value,), target=target)
