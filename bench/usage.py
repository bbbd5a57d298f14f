"""throttle-cost and kubectl-recommend: the agent's cost of measuring throttling, and the time of `recommend`."""

from __future__ import annotations

import asyncio
import json
import math
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from bench import crowd
from bench.figures import Figure, at_most
from bench.options import Options
from netqos.cli.kubectl.commands.recommend.usage import p95_query
from netqos.host.clock import SystemClock
from netqos.host.network.pod_traffic import PodTraffic
from netqos.model.composed import PodView
from netqos.rig.daemon import Paths, complete_config
from netqos.rig.node import Rig
from netqos.runtime.counters import Counters
from netqos.runtime.host_facts import HostFacts
from netqos.runtime.monitors.throttling import INTERVAL_S, ThrottleMonitor
from netqos.runtime.wiring import Hooks, make_components
from netqos.settings.loader import parse_documents
from netqos.telemetry.logs import Logs
from testbed import debian
from testbed.apiserver.kube import Kube
from testbed.apiserver.programs import find_programs
from testbed.apiserver.server import ApiServer
from testbed.backfill import DAY_S, backfilled
from testbed.cluster.objects import deployment, deployments_path
from testbed.conda.programs import program

_NODE_PODS, _READINGS = 500, 10
_WORKLOADS, _REPLICAS, _SCRAPE_S = 400, 5, 120


def throttle_cost(options: Options) -> list[Figure]:
    """Measure a reading of 500 limited pods on tc, at the interval of a quiet node and of a throttling one."""
    with Rig(pods=(crowd.NAME,)) as rig:
        document = crowd.config(crowd.workloads(_NODE_PODS, limit=lambda _number: "1M"))
        text = json.dumps(complete_config(rig, Paths(rig.folder), document))
        runs = [
            rig.node.fork(lambda: asyncio.run(_read(text))).result(timeout_s=600) for _ in range(options.runs)
        ]
    quiet_s = ThrottleMonitor().interval_s(_NODE_PODS)
    return [
        Figure(
            bench="throttle-cost",
            what=what,
            unit="% of a core",
            runs=tuple(100 * run[index] / interval_s for run in runs),
            target=target,
            baseline=tuple(100 * run[2] / interval_s for run in runs),
            baseline_name="reading the class counters as often",
        )
        for what, index, interval_s, target in (
            ("idle", 0, quiet_s, at_most(0.3)),
            ("read and evaluated every second", 1, INTERVAL_S, at_most(3)),
        )
    ]


async def _read(config: str) -> list[float]:
    """Return the CPU seconds of an unchanged reading, of one that is evaluated, and of the backend's part."""
    settings, clock = parse_documents([("netqos.yaml", config)]), SystemClock()
    Logs(replace(settings.log, level="warning")).install()
    parts = make_components(settings, clock, Hooks())
    await HostFacts(parts.node, settings, clock).read(parts.inputs)
    await parts.reconciler.run_pass()
    pods, runner = parts.reconciler.composition.pods, parts.reconciler.backend_set.runners["tc"]
    monitor = ThrottleMonitor()
    counters = Counters(parts.reconciler, PodTraffic(clock.monotonic, parts.state), clock.monotonic)

    async def check(listed: Sequence[PodView]) -> None:
        monitor.add(listed, await counters.get(0))

    await check(pods)
    assert len({uid for uid, _ in monitor.state.readings}) == _NODE_PODS
    used_s = [0.0, 0.0, 0.0]
    # A list never equals the tuple before it, so the monitor evaluates the second reading.
    works = (
        lambda: check(pods),
        lambda: check(list(pods)),
        runner.counters,
    )
    for _ in range(_READINGS):
        await check(pods)
        for index, work in enumerate(works):
            await asyncio.sleep(0.2)
            started_s = time.thread_time()
            await work()
            used_s[index] += time.thread_time() - started_s
    await parts.reconciler.close()
    return [one / _READINGS for one in used_s]


def _daily(age_s: float) -> float:
    return round(5e6 + 4e6 * math.sin(2 * math.pi * age_s / DAY_S) + 1e6 * math.sin(age_s))


def kubectl_recommend(options: Options) -> list[Figure]:
    """Time the whole command for 2,000 pods and a week. The baseline is its query for the p95 alone."""
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(ApiServer(find_programs(), Path(folder) / "data")) as server,
        backfilled(debian.program("prometheus"), Path(folder), scrape_s=_SCRAPE_S) as history,
    ):
        server.start()
        kube = Kube(server.admin, "bench")
        for name in (f"web-{number}" for number in range(_WORKLOADS)):
            kube.api.create(deployments_path(kube.namespace), deployment(name, _REPLICAS, egress="100M"))
            for pod in (f"{name}-{number}" for number in range(_REPLICAS)):
                kube.create_pod(pod, node="worker-1")
                history.pod(kube.namespace, pod, ("Deployment", name), egress=_daily, ingress=_daily)
        history.persist()
        environment = os.environ | {
            "PATH": f"{program('kubectl').parent}{os.pathsep}{os.environ['PATH']}",
            "KUBECONFIG": str(server.access.kubeconfig),
            "KUBECACHEDIR": folder,
            "no_proxy": "127.0.0.1",
        }

        def cpu_s() -> float:
            with build_opener(ProxyHandler({})).open(f"{history.url}/metrics") as reply:
                server_s = float(
                    re.search(r"^process_cpu_seconds_total (.+)", reply.read().decode(), re.MULTILINE)[1]
                )
            return server_s + os.times().children_user + os.times().children_system

        def command_s() -> tuple[float, float]:
            command = [
                sys.executable,
                "-m",
                "netqos.cli.kubectl.main",
                "recommend",
                "-A",
                "--request-timeout=0",
            ]
            start_cpu_s, start_s = cpu_s(), time.monotonic()
            out = subprocess.check_output(
                [*command, f"--prometheus={history.url}"], env=environment, text=True
            )
            assert out.count(" lower\n") == _WORKLOADS
            return time.monotonic() - start_s, cpu_s() - start_cpu_s

        def query_s() -> float:
            query, start_s = urlencode({"query": p95_query("", 7 * DAY_S)}), time.monotonic()
            with build_opener(ProxyHandler({})).open(f"{history.url}/api/v1/query?{query}") as reply:
                reply.read()
            return time.monotonic() - start_s

        times_s, used_s = zip(*(command_s() for _ in range(options.runs)), strict=True)
        figure = Figure(
            bench="kubectl-recommend",
            what=f"{_WORKLOADS * _REPLICAS} pods, a week of samples every {_SCRAPE_S} s",
            unit="s",
            runs=times_s,
            target=at_most(10),
            baseline=tuple(query_s() for _ in range(options.runs)),
            baseline_name="one query for the pods' p95",
        )
        return [
            figure,
            replace(
                figure,
                what="CPU time of the command and Prometheus",
                runs=used_s,
                target=at_most(20),
                baseline=(),
                baseline_name="",
            ),
        ]
