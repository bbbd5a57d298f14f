"""queries: the time of a Prometheus scrape and of `explain` with 500 limited workloads.

Each request is sent after a pause longer than the daemon's caches last, and timed at the client until the last byte.
`scrape` is in the text format; Prometheus asks for `openmetrics`.
The baseline is the same request to a daemon with one workload.
"""

from __future__ import annotations

import http.client
import time
from collections.abc import Callable
from contextlib import closing

from bench.harness import crowd
from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from bench.harness.process_cost import cpu_s
from netqos.rig.analysis import percentile
from netqos.rig.daemon import running
from netqos.rig.node import Rig
from netqos.server.cache import MAX_AGE_S

COUNT = 500
REQUESTS = 10
PAUSE_S = MAX_AGE_S + 0.8
PORT = 9469


def queries(options: Options) -> list[Figure]:
    """Measure each request in each run."""
    runs = [(_run(COUNT), _run(1)) for _ in range(options.runs)]
    return [
        Figure(
            bench="queries",
            what=f"{name}, {COUNT} workloads: {label}",
            unit="ms",
            runs=tuple(percentile(many[name], percent) for many, _ in runs),
            target=at_most(100),
            baseline=tuple(percentile(single[name], percent) for _, single in runs),
            baseline_name="1 workload",
        )
        for name in ("scrape", "openmetrics", "explain")
        for label, percent in (("p50", 50), ("slowest", 100))
    ]


def _run(count: int) -> dict[str, list[float]]:
    say(f"queries: {count} workloads")
    document = crowd.config(crowd.workloads(count, limit=lambda index: f"{20 + index % 7}M"))
    with Rig(pods=(crowd.NAME,)) as rig:
        crowd.add_devices(rig, count)
        with running(rig, {**document, "metrics": {"listen": f"127.0.0.1:{PORT}"}}) as daemon:

            def scrape(accept: str = "text/plain") -> None:
                with closing(http.client.HTTPConnection("127.0.0.1", PORT, timeout=30)) as connection:
                    with rig.node.entered():
                        connection.connect()
                    connection.request("GET", "/metrics", headers={"Accept": accept})
                    assert connection.getresponse().read().count(b"\nnetqos_pod_limit") >= 2 * count

            def openmetrics() -> None:
                scrape("application/openmetrics-text; version=1.0.0")

            def explain() -> None:
                assert daemon.client.get(f"/v1/explain?pod=w{count // 2}")["pod"]["counters"]

            return {
                request.__name__: _milliseconds(request, daemon.pid)
                for request in (scrape, openmetrics, explain)
            }


def _milliseconds(request: Callable[[], None], pid: int) -> list[float]:
    latencies_ms = []
    used_s = 0.0
    for _ in range(REQUESTS):
        time.sleep(PAUSE_S)
        start_cpu_s = cpu_s(pid)
        start_s = time.monotonic()
        request()
        latencies_ms.append(1000 * (time.monotonic() - start_s))
        used_s += cpu_s(pid) - start_cpu_s
    say(f"queries: {request.__name__} costs the daemon {1000 * used_s / REQUESTS:.0f} ms of CPU")
    return latencies_ms
