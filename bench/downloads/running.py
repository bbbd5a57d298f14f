"""Time a service beside one download, under one shaper."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import NamedTuple

from bench.service.latency import total_for
from bench.service.shapers import STOCK, UNSHAPED, Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.rig.node import Rig
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.rack_lines import RACK_1G, Line, add_rack_line, set_path

_ALONE_S = 3.0
_WARM_UP_S = 2.0
_FAN_OUT = 16
PROMPT_FLOW_BPS = 20_000_000_000
"""With this rate for each flow, the job reads every 0.1 ms."""
_MIN_CAKE_RTT_MS = 5
_USUAL_RECEIVE_BUFFERS = {"net/ipv4/tcp_rmem": f"4096 131072 {6 << 20}"}
_SEGMENT_BYTES, _FRAME_BYTES = 1448, 1514


@dataclass(frozen=True, slots=True)
class Load:
    """A job of a pod in `level`, or else of the host, whose server is `delay_ms` further away than the service's peer.

    The service is in L1. It receives answers of 32 kB, a twentieth of the line, or with `gathers` makes fan-out
    requests, a tenth of the line.
    """

    name: str
    job: Job
    level: Level | None = None
    delay_ms: int = 0
    line: Line = RACK_1G
    gathers: bool = False
    measured_s: float = 3.0

    @property
    def demand(self) -> open_loop.Demand:
        """The service's requests."""
        return open_loop.Demand(
            direction=Direction.RX,
            rate_bps=self.line.rate_bps / (10 if self.gathers else 20),
            sizes={open_loop.MEDIUM_BYTES: 1},
            fan_out=_FAN_OUT if self.gathers else 1,
        )

    def __str__(self) -> str:
        return f"{self.name}, {'lasting' if self.job.is_lasting else 'new'} connections"


class Run(NamedTuple):
    """One seed's figures: the service's p99, and the job's part of the line."""

    p99_ms: float
    job_percent: float


def measure(load: Load, shaper: str, *, seeds: int) -> list[Run]:
    """Run the job once for each seed, on one node."""
    levels = {"service": Level.L1, "job": load.level or Level.L2}
    cake_options = f"rtt {max(load.delay_ms, _MIN_CAKE_RTT_MS)}ms no-split-gso"
    setup = Setup(total_bps=total_for(load.line.rate_bps), levels=levels, cake_options=cake_options)
    with Rig(pods=tuple(levels), network=network_for(load.line.rate_bps)) as rig:
        add_rack_line(rig, load.line)
        if load.delay_ms:
            set_path(rig, load.job.port, to_server=f"delay {load.delay_ms}ms")
        for receiver in (rig.node, rig.pod("job")):
            receiver.set_sysctls(_USUAL_RECEIVE_BUFFERS)
        with shaped(rig, UNSHAPED if shaper == STOCK else shaper, setup):
            alone = open_loop.serving(
                load.demand, [rig.pod("service")], rig.wire, seed=seeds, seconds=_ALONE_S
            )
            with alone as service:
                service.result()
            return [_run(rig, load, seed) for seed in range(seeds)]


def _run(rig: Rig, load: Load, seed: int) -> Run:
    receiver = rig.pod("job") if load.level else rig.node
    seconds = _WARM_UP_S + load.measured_s
    with (
        open_loop.serving(
            load.demand, [rig.pod("service")], rig.wire, seed=seed, seconds=seconds, warm_up_s=_WARM_UP_S
        ) as service,
        batch_jobs(
            [(load.job._replace(seed=seed), [receiver])], rig.wire, max_flow_bps=PROMPT_FLOW_BPS
        ) as received_bytes,
    ):
        time.sleep(_WARM_UP_S)
        bytes_before = received_bytes()
        time.sleep(load.measured_s)
        job_bps = 8 * (received_bytes() - bytes_before) / load.measured_s * _FRAME_BYTES / _SEGMENT_BYTES
        delays = service.result().delays[open_loop.MEDIUM_BYTES]
    return Run(1000 * delays.percentile_s(99), 100 * job_bps / load.line.rate_bps)
