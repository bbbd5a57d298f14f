"""What a cut of the total does to Redis with tc, and whether a client's losses cause one."""

from __future__ import annotations

import time

from bench.service import redis
from bench.service.latency import REQUESTS, SMALL_READ, Quantity, node, node_with, time_beside
from bench.service.shapers import Setup
from netqos.model.levels import Level
from netqos.rig.daemon import Paths, StatusClient
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.cut_totals import losing_every_40th_packet

CUT = ("cut of the total", "%")

_LINE_BPS = 100 * M
_TOTAL_BPS = 98 * M
_LOWER_BPS = 92 * M
_LOSSY_S = 4
_PROBED_S = 10


def beside_own_downloads(shaper: str, *, is_cut: bool) -> dict[Quantity, float]:
    """Time Redis beside four downloads of its own, under a lower total that is the estimator's or configured."""
    setup = Setup(
        total_bps=_TOTAL_BPS if is_cut else _LOWER_BPS,
        ingress_cut_bps=_LOWER_BPS if is_cut else None,
        levels={redis.POD: Level.L1},
    )
    with node_with(_LINE_BPS, shaper, setup) as rig:
        timings = time_beside(rig, Job(4), [redis.POD])
    median_ms = 1000 * timings.loaded[SMALL_READ].percentile_s(50)
    return {(f"{SMALL_READ}, p50", "ms"): median_ms} | timings.figures(_LINE_BPS, added=[])


def after_a_lossy_client(shaper: str) -> dict[Quantity, float]:
    """Let Redis's client lose packets for a while, beside a job that fills a true total."""
    request, pause_s = REQUESTS["32 kB read"]
    with node(_LINE_BPS, shaper, {"batch": Level.L2}) as rig:
        with batch_job(Job(32, is_upload=True), [rig.pod("batch")], rig.wire):
            until_s = time.monotonic() + _LOSSY_S + _PROBED_S
            client = rig.wire.fork(redis.time_requests, rig, request, pause_s=pause_s, until_s=until_s)
            with losing_every_40th_packet(rig.wire, rig.pod(redis.POD).address):
                time.sleep(_LOSSY_S)
            client.result()
        status = StatusClient(Paths(rig.folder).socket).get("/v1/status")
    return {CUT: 100 - 100 * status["directions"]["tx"]["total_bps"] / _TOTAL_BPS}
