"""evidence: what the verdicts and `limit-escaped` cost at 500 limited pods, and how soon a bypass is found.

Each pod has its own veth pair, and all pairs end in one namespace. The daemon's components run in a child process
without their tasks, so that the check's own CPU time can be read.
"""

from __future__ import annotations

import asyncio
import gc
import json
import socket
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from bench import crowd
from bench.figures import Figure, at_most
from bench.options import Options
from netqos.host.clock import SystemClock
from netqos.host.network.pod_traffic import PodTraffic
from netqos.model.evidence import TrafficVerdict
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Paths, complete_config
from netqos.rig.node import Rig
from netqos.runtime.counters import Counters
from netqos.runtime.inputs.host_facts import HostFacts
from netqos.runtime.monitors.evidence.monitor import LONG_INTERVAL_S, EvidenceMonitor
from netqos.runtime.startup.wiring import Hooks, make_components
from netqos.settings.loader import parse_documents
from netqos.telemetry.logs import Logs

_ADDRESSES = crowd.addresses(500)
_LOCAL_PODS = 100
_BYPASSED_PODS = 200
_CHECKS = 4
_ERASE_CLASSES = (
    "table inet other { chain late { type filter hook postrouting priority 50; meta priority set 0; }; }"
)
_FIGURES = (
    ("idle pods", "% of a core", 1),
    ("all pods send and receive", "% of a core", 1),
    ("pods that then have a counting program", "pods", 0),
    (f"{_LOCAL_PODS} of them also within the node", "% of a core", 1),
    ("from a bypass of 200 kbit/s to its verdict", "s", 15),
    (f"the same for the last of {_BYPASSED_PODS} pods at once", "s", 15),
)


def evidence_cost(options: Options) -> list[Figure]:
    """Measure both backends. Only tc's classes can be erased by a rule, so only tc has the last two figures."""
    return [
        Figure(bench="evidence", what=f"{backend}: {what}", unit=unit, runs=values, target=at_most(target))
        for backend in ("tc", "ebpf")
        for (what, unit, target), values in zip(
            _FIGURES, zip(*(_run(backend) for _ in range(options.runs)), strict=True), strict=False
        )
    ]


def _run(backend: str) -> list[float]:
    with Rig(pods=(crowd.NAME,)) as rig, backend_sections(backend) as sections:
        crowd.add_devices(rig, len(_ADDRESSES))
        document = crowd.config(crowd.workloads(len(_ADDRESSES), limit=lambda _number: "20M")) | sections
        text = json.dumps(complete_config(rig, Paths(rig.folder), document))
        return rig.node.fork(lambda: asyncio.run(_measure(rig, text, backend))).result(timeout_s=600)


async def _measure(rig: Rig, config: str, backend: str) -> list[float]:
    settings, clock = parse_documents([("netqos.yaml", config)]), SystemClock()
    Logs(replace(settings.log, level="warning")).install()
    parts = make_components(settings, clock, Hooks())
    await HostFacts(parts.node, settings, clock).read(parts.inputs)
    await parts.reconciler.run_pass()
    counters = Counters(parts.reconciler, PodTraffic(clock.monotonic, parts.state), clock.monotonic)
    monitor = EvidenceMonitor(clock.monotonic)
    read = partial(monitor.read, counters, parts.reconciler)
    gc.freeze()  # as the daemon does once it is ready
    with rig.wire.entered():
        wire = socket.socket(type=socket.SOCK_DGRAM)
    host = socket.socket(type=socket.SOCK_DGRAM)

    async def percent(*loads: tuple[socket.socket, list[str]]) -> float:
        used_s = []
        for _ in range(3 + _CHECKS):  # the first ones find the devices and attach the programs
            for load in loads:
                _send(*load, packets=12)
            await asyncio.sleep(0.1)
            started_s = time.thread_time()
            await read()
            used_s.append(time.thread_time() - started_s)
        return 100 * sum(used_s[-_CHECKS:]) / _CHECKS / LONG_INTERVAL_S

    figures = [await percent(), await percent((wire, _ADDRESSES)), len(monitor.counted_devices)]
    assert {found.verdict for found in monitor.verdicts.values()} == {TrafficVerdict.VERIFIED}
    figures.append(await percent((wire, _ADDRESSES), (host, _ADDRESSES[:_LOCAL_PODS])))
    if backend == "tc":
        rig.node.run(["nft", _ERASE_CLASSES])
        for count in (1, _BYPASSED_PODS):
            _send(wire, _ADDRESSES[:1], packets=1)  # an idle node is not evaluated
            send = partial(_send, wire, _ADDRESSES[-count:], packets=1)
            figures.append(await _delay_s(monitor, read, send, pod_count=count))
    await monitor.close()
    await parts.reconciler.close()
    return figures


async def _delay_s(
    monitor: EvidenceMonitor,
    read: Callable[[], Awaitable[float]],
    send: Callable[[], None],
    *,
    pod_count: int,
) -> float:
    """Start a bypass just after a reading, and return the time until so many pods have their verdict."""

    def bypassed() -> int:
        return len(
            {uid for (uid, _), found in monitor.verdicts.items() if found.verdict is TrafficVerdict.BYPASSED}
        )

    async def keep_reading() -> None:
        while True:
            pause_s = await read()
            await asyncio.sleep(pause_s)

    task, before = asyncio.create_task(keep_reading()), monitor.verdicts
    while monitor.verdicts is before:  # noqa: ASYNC110 - the monitor has no event
        await asyncio.sleep(0.05)
    started_s = time.monotonic()
    while bypassed() < pod_count and time.monotonic() - started_s < 60:
        send()
        await asyncio.sleep(1442 * 8 / 200_000)
    task.cancel()
    return time.monotonic() - started_s


def _send(sender: socket.socket, addresses: list[str], *, packets: int) -> None:
    for address in addresses * packets:
        sender.sendto(bytes(1400), (address, 9))
