"""What holding a pod's ingress back does to traffic that is no bulk TCP: requests, new connections and QUIC."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager
from dataclasses import replace

from bench.service import quic, redis
from bench.service.latency import Quantity, node, node_with, total_for
from bench.service.shapers import Setup
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import summarize
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.probes import Delays
from netqos.rig.traffic import arriving
from netqos.testing.states import M
from testbed.namespaces import closed_loop
from testbed.namespaces.batch_jobs import Job, batch_job
from testbed.namespaces.closed_loop import Clients

LINE_BPS = 200 * M
P50 = ("p50", "ms")
P99 = ("p99", "ms")
TIMEOUTS = ("requests that took a TCP timeout", "%")
OFFERED = ("sent towards the node", "Mbit/s")

_SETTLE_S = 2
_MEASURED_S = 3
_MIN_TIMEOUT_S = 0.2
_JOBS = ("batch1", "batch2")


def writes_under_a_limit(shaper: str) -> dict[Quantity, float]:
    """Let 16 clients write 1 kB to a pod whose ingress is limited to 20M."""
    clients = Clients(count=16, request_bytes=1000, response_bytes=5)
    with _limited_node(shaper, 20 * M) as rig:
        return _time(clients, rig, is_pod_serving=True)


def new_connections(shaper: str) -> dict[Quantity, float]:
    """Time requests on new connections to a pod whose downloads fill its limit of 20M."""
    clients = Clients(count=1, request_bytes=100, response_bytes=1000, reconnects=True)
    with _limited_node(shaper, 20 * M) as rig, batch_job(Job(2), [rig.pod(redis.POD)], rig.wire):
        return _time(clients, rig, is_pod_serving=True)


def fetches_beside_downloads(shaper: str) -> dict[Quantity, float]:
    """Let 16 clients in a pod fetch 8 kB, while two other pods of its level download. No pod has a limit."""
    clients = Clients(count=16, request_bytes=100, response_bytes=8000)
    with (
        node(LINE_BPS, shaper, dict.fromkeys(_JOBS, Level.L1)) as rig,
        batch_job(Job(8), [rig.pod(name) for name in _JOBS], rig.wire),
    ):
        return _time(clients, rig, is_pod_serving=False)


def quic_download(shaper: str) -> dict[Quantity, float]:
    """Measure what a BBR sender puts on the line for a pod that is limited to 10M, and what the pod gets."""
    framing = udp_framing(quic.DATAGRAM_BYTES)
    with _limited_node(shaper, 10 * M) as rig:
        delivered = arriving(rig, redis.POD, Direction.RX, framing=framing)
        sources = {"offered": replace(delivered, at=rig.node), "delivered": delivered}
        with Meter(rig.wire, sources) as meter, quic.download(rig, redis.POD):
            start_s = time.monotonic() + _SETTLE_S
            time.sleep(_SETTLE_S + _MEASURED_S + 0.1)
            series = meter.series().between(start_s, start_s + _MEASURED_S)
    return {
        OFFERED: summarize(series, "offered").mean_bps / M,
        ("delivered", "Mbit/s"): summarize(series, "delivered").mean_bps / M,
    }


def _limited_node(shaper: str, limit_bps: int) -> AbstractContextManager[Rig]:
    setup = Setup(
        total_bps=total_for(LINE_BPS),
        levels={redis.POD: Level.L1},
        ingress_limits_bps={redis.POD: limit_bps},
    )
    return node_with(LINE_BPS, shaper, setup)


def _time(clients: Clients, rig: Rig, *, is_pod_serving: bool) -> dict[Quantity, float]:
    pod = rig.pod(redis.POD)
    client, server = (rig.wire, pod) if is_pod_serving else (pod, rig.wire)
    start_s = time.monotonic() + _SETTLE_S
    call = closed_loop.start(clients, client=client, server=server, seconds=_SETTLE_S + _MEASURED_S)
    return _figures(call.result().between(start_s, start_s + _MEASURED_S))


def _figures(delays: Delays) -> dict[Quantity, float]:
    timeouts = sum(seconds >= _MIN_TIMEOUT_S for seconds in delays.seconds)
    return {
        P50: 1000 * delays.percentile_s(50),
        P99: 1000 * delays.percentile_s(99),
        TIMEOUTS: 100 * timeouts / len(delays.seconds),
    }
