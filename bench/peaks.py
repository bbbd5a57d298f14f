"""peak-cost: the CPU that the pods' one-second peaks take, in both modes.

Every pod has its own device and moves a packet in each direction before each reading, so no cache helps. The daemon's
components run in a child process without their tasks, so that the monitor's own CPU time can be read.
"""

from __future__ import annotations

import asyncio
import json
import socket
import time
from contextlib import closing
from dataclasses import replace

from bench import crowd
from bench.figures import Figure, at_most
from bench.options import Options
from netqos.host.clock import SystemClock
from netqos.host.network.pod_traffic import PodTraffic
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Paths, complete_config
from netqos.rig.node import Rig
from netqos.runtime.counters import Counters
from netqos.runtime.host_facts import HostFacts
from netqos.runtime.monitors.peaks import PeakMonitor, pauses_s
from netqos.runtime.wiring import Hooks, make_components
from netqos.settings.loader import parse_documents
from netqos.telemetry.logs import Logs

_PODS, _READINGS = 110, 10


def peak_cost(options: Options) -> list[Figure]:
    """Measure the readings of 110 busy pods on each backend, and while observing."""
    return [
        Figure(
            bench="peak-cost",
            what=f"{_PODS} busy pods, {source}",
            unit="% of a core",
            runs=tuple(_run(source) for _ in range(options.runs)),
            target=at_most(1),
        )
        for source in ("tc", "ebpf", "observe")
    ]


def _run(source: str) -> float:
    with backend_sections("ebpf" if source == "ebpf" else "tc") as sections, Rig(pods=(crowd.NAME,)) as rig:
        crowd.add_devices(rig, _PODS)
        document = crowd.config(crowd.workloads(_PODS)) | sections
        document["node"]["mode"] = "observe" if source == "observe" else "enforce"
        text = json.dumps(complete_config(rig, Paths(rig.folder), document))
        return rig.node.fork(lambda: asyncio.run(_measure(rig, text))).result(timeout_s=600)


def _send_to_all(rig: Rig) -> None:
    """Send a SYN from the wire to a closed port of each pod, which answers with a reset."""
    with rig.wire.entered():
        for address in crowd.addresses(_PODS):
            with socket.socket() as client:
                client.settimeout(0)
                client.connect_ex((address, 9))


async def _measure(rig: Rig, config: str) -> float:
    settings, clock = parse_documents([("netqos.yaml", config)]), SystemClock()
    Logs(replace(settings.log, level="warning")).install()
    parts = make_components(settings, clock, Hooks())
    reconciler, monitor, used_s = parts.reconciler, PeakMonitor(), 0.0
    await HostFacts(parts.node, settings, clock).read(parts.inputs)
    await reconciler.run_pass()
    with closing(PodTraffic(clock.monotonic, parts.state)) as traffic:
        counters = Counters(reconciler, traffic, clock.monotonic)
        monitor.add(await counters.get(0))
        for _ in range(_READINGS):
            _send_to_all(rig)
            await asyncio.sleep(0.2)
            started_s = time.thread_time()
            monitor.add(await counters.get(0))
            used_s += time.thread_time() - started_s
    await reconciler.close()
    assert sum(map(bool, monitor.peaks_bps().values())) == 2 * _PODS
    return 100 * used_s / _READINGS / (sum(pauses_s(_PODS)) / 2)
