"""Time a service beside several kinds of download at once, on a link of 100M whose queue holds 40 ms."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from typing import NamedTuple

from bench.service.latency import total_for
from bench.service.shapers import STOCK, UNSHAPED, Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.rack_lines import Line, add_rack_line, set_path

LINK = Line(kind="link", rate_bps=100 * M, round_trip_us=500, buffer_bytes=500_000)
DISTANCE_MS = 20

_REQUESTS = open_loop.Demand(direction=Direction.RX, rate_bps=M, sizes={open_loop.SMALL_BYTES: 1})
_ALONE_S, _WARM_UP_S, _MEASURED_S = 3.0, 2.0, 4.0
_SEGMENT_BYTES, _FRAME_BYTES = 1448, 1514


class Download(NamedTuple):
    """A job of a pod in `level`, or else of the host. Each has a port of its own."""

    name: str
    job: Job
    level: Level | None = None
    is_distant: bool = False

    def distant(self) -> Download:
        """Return the same download from a server that is `DISTANCE_MS` away and uses BBR."""
        return self._replace(job=self.job._replace(congestion="bbr"), is_distant=True)

    def __str__(self) -> str:
        return f"{self.name} ({'distant' if self.is_distant else 'near'})"


PULL = Download("a pull", Job(3, object_bytes=6 * M, port=443))
VOLUME = Download("a volume", Job(2, object_bytes=M, port=2049, is_lasting=True))
POD_IN_L1 = Download("a pod in L1", Job(4, object_bytes=2 * M, port=8001), Level.L1)
POD_IN_L2 = Download("a pod in L2", Job(4, object_bytes=4 * M, port=8002), Level.L2)
DOWNLOADS = (PULL, VOLUME, POD_IN_L1, POD_IN_L2)


class Run(NamedTuple):
    """One seed's figures: the service's times, and each download's part of the link."""

    p50_ms: float
    p95_ms: float
    job_percents: tuple[float, ...]


def measure(downloads: Sequence[Download], shaper: str, *, seeds: int) -> list[Run]:
    """Run the downloads together once for each seed, on one node."""
    levels = {"service": Level.L1} | {_pod_name(level): level for level in Level}
    with Rig(pods=tuple(levels), network=network_for(LINK.rate_bps)) as rig:
        add_rack_line(rig, LINK)
        if distant_ports := [download.job.port for download in downloads if download.is_distant]:
            set_path(rig, *distant_ports, to_server=f"delay {DISTANCE_MS}ms")
        setup = Setup(total_bps=total_for(LINK.rate_bps), levels=levels)
        with shaped(rig, UNSHAPED if shaper == STOCK else shaper, setup):
            with open_loop.serving(
                _REQUESTS, [rig.pod("service")], rig.wire, seed=seeds, seconds=_ALONE_S
            ) as service:
                service.result()
            if any(download.level is Level.L1 for download in downloads):
                # A first run makes the pod heavy, because in virtual time no connection can be adopted.
                _run(rig, downloads, seeds)
            return [_run(rig, downloads, seed) for seed in range(seeds)]


def _pod_name(level: Level) -> str:
    return f"job{level.value}"


def _run(rig: Rig, downloads: Sequence[Download], seed: int) -> Run:
    seconds = _WARM_UP_S + _MEASURED_S
    with ExitStack() as stack:
        service = stack.enter_context(
            open_loop.serving(
                _REQUESTS, [rig.pod("service")], rig.wire, seed=seed, seconds=seconds, warm_up_s=_WARM_UP_S
            )
        )
        counters = []
        for download in downloads:
            receiver = rig.node if download.level is None else rig.pod(_pod_name(download.level))
            job = download.job._replace(seed=seed)
            counters.append(stack.enter_context(batch_jobs([(job, [receiver])], rig.wire)))
        time.sleep(_WARM_UP_S)
        bytes_before = [received_bytes() for received_bytes in counters]
        time.sleep(_MEASURED_S)
        link_bytes = LINK.rate_bps / 8 * _MEASURED_S * _SEGMENT_BYTES / _FRAME_BYTES
        percents = tuple(
            100 * (received_bytes() - before) / link_bytes
            for received_bytes, before in zip(counters, bytes_before, strict=True)
        )
        delays = service.result().delays[open_loop.SMALL_BYTES]
    return Run(1000 * delays.percentile_s(50), 1000 * delays.percentile_s(95), percents)
