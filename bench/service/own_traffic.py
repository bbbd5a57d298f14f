"""What a pod's egress queue does to that pod: its requests beside its uploads, and its speed on an idle link."""

from __future__ import annotations

import statistics
import time

from bench.service import redis
from bench.service.latency import BATCH_PODS, SMALL_READ, Quantity, node, node_with, time_beside, total_for
from bench.service.shapers import Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import summarize
from netqos.rig.meter import Meter, tcp_framing
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import arriving
from netqos.testing.states import M
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import add_line
from testbed.namespaces.short_transfers import lost_in_bursts, upload_seconds

LOST = ("bursts of 60 datagrams, lost", "%")
TIME = ("time", "s")

_LIMIT_BPS = 20 * M
_UPLOAD = Job(1, is_upload=True)
_LOADS_ALONE = {
    "one upload": [_UPLOAD],
    "32 uploads of 100 kB at a time": [Job(32, object_bytes=100_000, is_upload=True)],
    "one upload beside four downloads": [_UPLOAD, Job(4)],
}
_SETTLE_S = 1
_MEASURED_S = 2


def beside_own_uploads(line_bps: int, shaper: str) -> dict[Quantity, float]:
    """Time Redis while its own pod and four others of its level run two uploads each."""
    pods = (redis.POD, *BATCH_PODS)
    with node(line_bps, shaper, dict.fromkeys(pods, Level.L1)) as rig:
        timings = time_beside(rig, Job(2 * len(pods), is_upload=True), pods)
    return timings.figures(line_bps, added=[SMALL_READ])


def under_a_limit(line_bps: int, shaper: str) -> dict[Quantity, float]:
    """Send bursts at a seventh of the pod's limit. Then time Redis while its pod's uploads fill that limit."""
    with node(line_bps, shaper, {}, limits_bps={redis.POD: _LIMIT_BPS}) as rig:
        lost = lost_in_bursts(rig, redis.POD, datagrams=60, mean_bps=_LIMIT_BPS / 7)
        timings = time_beside(rig, Job(2, is_upload=True), [redis.POD])
    return timings.figures(line_bps, added=[SMALL_READ]) | {LOST: 100 * lost}


def alone(line_bps: int, shaper: str, *, mtu: int = 1500) -> dict[Quantity, float]:
    """Measure what a pod without a limit sends on an idle link."""
    setup = Setup(total_bps=total_for(line_bps), levels={redis.POD: Level.L1})
    with node_with(line_bps, shaper, setup, mtu=mtu) as rig:
        lost = lost_in_bursts(rig, redis.POD, datagrams=600, mean_bps=line_bps / 7)
        figures = {("bursts of 600 datagrams, lost", "%"): 100 * lost}
        for name, jobs in _LOADS_ALONE.items():
            figures[f"{name}, of the line", "%"] = 100 * _sent_bps(rig, jobs, mtu=mtu) / line_bps
    return figures


def far_upload(line_bps: int, shaper: str) -> dict[Quantity, float]:
    """Time the median of three uploads of 20 MB over a round trip of 80 ms."""
    with Rig(pods=("copy",), network=Network(hop=True)) as rig:
        add_line(rig, line_bps, delay_ms=80)
        with shaped(rig, shaper, Setup(total_bps=total_for(line_bps), levels={"copy": Level.L1})):
            seconds = [upload_seconds(rig, "copy", 20 * M) for _ in range(3)]
    return {TIME: statistics.median(seconds)}


def _sent_bps(rig: Rig, jobs: list[Job], *, mtu: int) -> float:
    pods = [rig.pod(redis.POD)]
    sources = {redis.POD: arriving(rig, redis.POD, Direction.TX, framing=tcp_framing(mtu=mtu))}
    with Meter(rig.wire, sources) as meter, batch_jobs([(job, pods) for job in jobs], rig.wire):
        start_s = time.monotonic() + _SETTLE_S
        time.sleep(_SETTLE_S + _MEASURED_S + 0.1)
        series = meter.series().between(start_s, start_s + _MEASURED_S)
    return summarize(series, redis.POD).mean_bps
