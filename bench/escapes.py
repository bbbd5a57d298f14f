"""escape-cost: the CPU that the check for pods that escape their limit takes at 500 limited pods.

Each pod has its own veth pair, and all pairs end in one namespace. The daemon's components run in a child process
without their tasks, so that the check's own CPU time can be read. The baseline is one read of the pods' class counters,
as a scrape of the metrics makes.
"""

from __future__ import annotations

import asyncio
import json
import socket
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace

from bench import crowd
from bench.figures import Figure, at_most
from bench.options import Options
from netqos.host.clock import SystemClock
from netqos.rig.daemon import Paths, complete_config
from netqos.rig.devices import batch
from netqos.rig.node import Rig
from netqos.runtime.escapes import INTERVAL_S, LOOKUP_INTERVAL_S, EscapeMonitor
from netqos.runtime.host_facts import HostFacts
from netqos.runtime.wiring import Hooks, make_components
from netqos.settings.loader import parse_documents
from netqos.telemetry.logs import Logs

_PODS = 500
_CHECKS = 10


def escape_cost(options: Options) -> list[Figure]:
    """Measure a check with every pod within its limit, with one above it, and with a lookup of all devices too."""
    with Rig(pods=(crowd.NAME,)) as rig:
        _add_devices(rig)
        document = crowd.config(crowd.workloads(_PODS, limit=lambda _number: "1M"))
        text = json.dumps(complete_config(rig, Paths(rig.folder), document))
        runs = [
            rig.node.fork(lambda: asyncio.run(_measure(text))).result(timeout_s=600)
            for _ in range(options.runs)
        ]
    quiet, suspect, worst, baseline = zip(*runs, strict=True)
    return [
        Figure(
            bench="escape-cost",
            what=what,
            unit="% of a core",
            runs=values,
            target=at_most(0.5),
            baseline=baseline,
            baseline_name="reading the class counters as often",
        )
        for what, values in (
            ("no pod above its limit", quiet),
            ("a pod above its limit", suspect),
            ("a pod above its limit, and new pods all the time", worst),
        )
    ]


def _add_devices(rig: Rig) -> None:
    pod, lines = rig.pod(crowd.NAME), []
    for number, address in enumerate(crowd.addresses(_PODS)):
        lines += [
            f"link add many{number} up type veth peer name end{number} netns {pod.path}",
            f"route add {address} dev many{number}",
            f"neigh add {address} lladdr 02:00:00:00:00:01 dev many{number}",
        ]
    batch(rig.node, lines)
    batch(pod, [f"link set end{number} up" for number in range(_PODS)])


async def _measure(config: str) -> tuple[float, float, float, float]:
    settings, clock = parse_documents([("netqos.yaml", config)]), SystemClock()
    Logs(replace(settings.log, level="warning")).install()
    parts = make_components(settings, clock, Hooks())
    await HostFacts(parts.node, settings, clock).read(parts.inputs)
    await parts.reconciler.run_pass()
    composition, runner = parts.reconciler.composition, parts.reconciler.backend_set.runners["tc"]
    assert composition is not None
    assert len(await runner.counters()) == _PODS
    monitor = EscapeMonitor(clock)
    lookup = await _percent(lambda: monitor.check(composition, runner.counters), checks=1)
    quiet = await _percent(lambda: monitor.check(composition, runner.counters))
    suspect = await _percent(lambda: monitor.check(composition, runner.counters), before=_exceed_a_limit)
    baseline = await _percent(runner.counters)
    await parts.reconciler.close()
    return quiet, suspect, suspect + (lookup - quiet) * INTERVAL_S / LOOKUP_INTERVAL_S, baseline


async def _percent(
    work: Callable[[], Awaitable[object]], *, before: Callable[[], None] = lambda: None, checks: int = _CHECKS
) -> float:
    """Return the percentage of a core that `work` takes if it runs once in each interval."""
    used_s = 0.0
    for _ in range(checks):
        await asyncio.sleep(0.2)
        before()
        started_s = time.thread_time()
        await work()
        used_s += time.thread_time() - started_s
    return 100 * used_s / checks / INTERVAL_S


def _exceed_a_limit() -> None:
    """Send 1 MB from the node to the first pod."""
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        for _ in range(1000):
            sender.sendto(bytes(1000), (crowd.addresses(1)[0], 9))
