"""kubectl-recommend: the time that `recommend` takes on a large cluster."""

from __future__ import annotations

import math
import os
import re
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from bench.figures import Figure, at_most
from bench.options import Options
from netqos.cli.kubectl.commands.recommend.usage import p95_query
from testbed import debian
from testbed.apiserver.kube import Kube
from testbed.apiserver.programs import find_programs
from testbed.apiserver.server import ApiServer
from testbed.backfill import DAY_S, backfilled
from testbed.cluster.objects import deployment, deployments_path
from testbed.conda.programs import program

_WORKLOADS, _REPLICAS, _SCRAPE_S = 400, 5, 120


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
