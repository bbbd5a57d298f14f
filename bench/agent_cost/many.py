"""many: start time, limit change latency and memory with 500 limited workloads, without Kubernetes."""

from __future__ import annotations

import random
import select
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from bench.harness import crowd
from bench.harness.figures import Figure, at_most, number
from bench.harness.options import Options, say
from bench.harness.process_cost import cpu_s, resident_mib
from netqos.rig.analysis import percentile
from netqos.rig.daemon import Daemon, Document
from netqos.rig.node import Rig

COUNT = 500
_CHANGES = 100
_SEED = 11
_TC_GROUP, _NEWTCLASS, _FIRST_WORKLOAD = 1 << 3, 40, 0x1000  # RTNLGRP_TC is 4


def many(options: Options) -> list[Figure]:
    """In each run, start on a clean node, make 100 changes, read the memory use and restart."""
    runs = []
    for run in range(options.runs):
        say(f"many: {COUNT} workloads, run {run + 1}")
        runs.append(_run())
    return [
        Figure(
            bench="many",
            what=what,
            unit=unit,
            runs=tuple(run[what] for run in runs),
            target=None if limit is None else at_most(limit),
        )
        for what, (unit, limit) in _TARGETS.items()
    ]


_TARGETS = {
    "first start until converged": ("s", 3),
    "limit request to kernel change: p50": ("ms", None),
    "limit request to kernel change: p99": ("ms", 100),
    "limit request to response: p50": ("ms", None),
    "limit request to response: p99": ("ms", None),
    "CPU of the daemon for a change in both directions": ("ms", None),
    "CPU of the first start": ("s", None),
    "RSS, tc alone": ("MiB", 120),
    "second start: writes": ("", 0),
    "second start until converged": ("s", 3),
}


def _run() -> dict[str, float]:
    with Rig(pods=(crowd.NAME,)) as rig:
        crowd.add_addresses(rig, COUNT)
        workloads = crowd.workloads(COUNT, limit=lambda index: f"{20 + index % 7}M")
        daemon = Daemon(rig, crowd.config(workloads))
        first_s = _start(daemon)
        start_cpu_s = cpu_s(daemon.pid)
        kernel_ms, response_ms = _change(rig, daemon)
        changes_cpu_s = cpu_s(daemon.pid) - start_cpu_s
        measurements = {
            "first start until converged": first_s,
            "CPU of the first start": start_cpu_s,
            "CPU of the daemon for a change in both directions": 1000 * changes_cpu_s / _CHANGES,
            **{
                f"limit request to kernel change: p{percent}": percentile(kernel_ms, percent)
                for percent in (50, 99)
            },
            **{
                f"limit request to response: p{percent}": percentile(response_ms, percent)
                for percent in (50, 99)
            },
            "RSS, tc alone": resident_mib(daemon.pid),
        }
        daemon.stop()
        measurements["second start until converged"] = _start(daemon)
        backends = daemon.client.get("/v1/status")["backends"].values()
        done = (backend["last_result"] for backend in backends)
        measurements["second start: writes"] = float(
            sum(last_result["applied"] for last_result in done if last_result)
        )
        daemon.kill()
    return measurements


def _start(daemon: Daemon) -> float:
    start_s = time.monotonic()
    daemon.spawn()
    daemon.wait_ready()
    daemon.client.wait_until("/v1/plan", _is_empty)
    took_s = time.monotonic() - start_s
    say(f"many: {number(took_s)} s")
    return took_s


def _is_empty(plan: Document) -> bool:
    return not any(backend_plan["operations"] for backend_plan in plan["plans"])


def _change(rig: Rig, daemon: Daemon) -> tuple[list[float], list[float]]:
    """Return the milliseconds from each limit request until both classes changed, and until its response."""
    rng = random.Random(_SEED)
    kernel_ms = []
    response_ms = []
    with rig.node.entered():
        monitor = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0)
    with monitor, ThreadPoolExecutor(1) as pool:
        monitor.bind((0, _TC_GROUP))
        monitor.settimeout(5)
        for change in range(_CHANGES):
            name = f"w{rng.randrange(COUNT)}"
            _drain(monitor)
            body = {"egress": f"{30 + change}M", "ingress": f"{60 + change}M", "ttl": "10m"}
            start_s = time.monotonic()
            request = pool.submit(_timed, daemon, f"/v1/overrides/workload:{name}", body)
            devices: set[int] = set()
            while len(devices) < 2:
                devices |= _changed(monitor.recv(1 << 16))
            kernel_ms.append(1000 * (time.monotonic() - start_s))
            response_ms.append(1000 * (request.result() - start_s))
            time.sleep(0.02)
    return kernel_ms, response_ms


def _drain(monitor: socket.socket) -> None:
    """Discard notifications from the last change. The kernel also multicasts the replies to read-backs."""
    while select.select([monitor], [], [], 0)[0]:
        with suppress(OSError):  # ENOBUFS
            monitor.recv(1 << 16)


def _timed(daemon: Daemon, path: str, body: Document) -> float:
    daemon.client.put(path, body)
    return time.monotonic()


def _changed(data: bytes) -> set[int]:
    """Return the devices on which these notifications report a changed workload class."""
    changed_devices = set()
    index = 0
    while index < len(data):
        size, kind = struct.unpack_from("=IH", data, index)
        device, handle = struct.unpack_from("=iI", data, index + 16 + 4)
        if kind == _NEWTCLASS and handle & 0xFFFF >= _FIRST_WORKLOAD:
            changed_devices.add(device)
        index += (size + 3) & ~3
    return changed_devices
