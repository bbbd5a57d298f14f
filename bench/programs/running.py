"""Run one job beside its service, under one shaper."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, replace

from bench.programs import services
from bench.programs.data import Data
from bench.programs.jobs import Job
from bench.programs.transfers import Places
from bench.service.latency import total_for
from bench.service.shapers import CAKE, Setup, shaped
from netqos.model.levels import Level
from netqos.rig import devices
from netqos.rig.namespaces import Namespace, scratch_folder
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.hop_line import add_distant_server, add_line, network_for

LINE_BPS = 400 * M
UNSPLIT_CAKE = "CAKE with no-split-gso"

_JOB_POD = "job"
_SETUP = Setup(
    total_bps=total_for(LINE_BPS), levels={services.POD: Level.L1, _JOB_POD: Level.L2}, cake_options="rtt 5ms"
)
_ALONE_S = 3
"""The service runs for this long before the job.

The agent needs up to 3 s before it watches the arrivals.
"""
_WARM_UP_S = 1
"""The service's first requests do not count, because they open connections and fill caches."""
_JOB_TIMEOUT_S = 120


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The service's median before the job, its percentiles from the job's start to its end, and the job's duration."""

    alone_p50_ms: float
    p50_ms: float
    p95_ms: float
    p99_ms: float
    job_s: float


def measure(
    job: Job, shaper: str, data: Data, *, load: Callable[[], AbstractContextManager[object]] = nullcontext
) -> Run:
    """Run the job as the first one of a node. Raises an error if a program fails, or if a byte is wrong.

    A used node would not do: its agent remembers a heavy pod for five minutes, and TCP caches what it has learnt.
    `load` provides another load for as long as the service runs.
    """
    setup = _SETUP
    if shaper == UNSPLIT_CAKE:
        shaper = CAKE
        setup = replace(setup, cake_options=f"{setup.cake_options} no-split-gso")
    with (
        _node(job, data) as (rig, server),
        scratch_folder("job") as target,
        job.serving(Places(server, rig.node), data, target) as transfer,
        job.service.serving(rig, data) as start_clients,
    ):
        place = rig.node if transfer.is_on_host else rig.pod(_JOB_POD)
        with shaped(rig, shaper, setup), load():
            stop_clients = start_clients()
            time.sleep(_ALONE_S)
            start_s = time.monotonic()
            output = place.run(transfer.command, timeout_s=_JOB_TIMEOUT_S).stdout
            end_s = time.monotonic()
            delays = stop_clients()
        transfer.check(output)
    alone = delays.between(start_s - _ALONE_S + _WARM_UP_S, start_s)
    beside = delays.between(start_s, end_s)
    return Run(
        alone_p50_ms=1000 * alone.percentile_s(50),
        p50_ms=1000 * beside.percentile_s(50),
        p95_ms=1000 * beside.percentile_s(95),
        p99_ms=1000 * beside.percentile_s(99),
        job_s=end_s - start_s,
    )


def measure_in_guest(job: Job, shaper: str, runs: int) -> list[Run]:
    """Repeat `measure` with data of its own, as a guest needs, which cannot write to the host's folders."""
    with scratch_folder("data") as folder:
        data = Data(folder)
        return [measure(job, shaper, data) for _ in range(runs)]


@contextmanager
def _node(job: Job, data: Data) -> Iterator[tuple[Rig, Namespace]]:
    """Build the node, and yield it with the namespace for the job's server."""
    with Rig(pods=tuple(_SETUP.levels), network=network_for(LINE_BPS)) as rig:
        add_line(rig, LINE_BPS, delay_ms=job.round_trip_ms)
        for namespace in (rig.wire, *rig.pods.values()):
            _use(namespace, "cubic")
        server = rig.wire
        if job.server_ms:
            server = add_distant_server(rig, delay_ms=job.server_ms - job.round_trip_ms)
            _use(server, "bbr")
        # `shaped` unpacks another commit's daemon into `base`. In a shared folder, it is compiled only once.
        (data.folder / "base").mkdir(exist_ok=True)
        (rig.folder / "base").symlink_to(data.folder / "base")
        yield rig, server


def _use(namespace: Namespace, congestion: str) -> None:
    """Set a congestion control on every route. A namespace may not be allowed to change the machine's default."""
    routes = namespace.run(["ip", "route"]).stdout.splitlines()
    devices.batch(namespace, [f"route change {route} congctl {congestion}" for route in routes])
