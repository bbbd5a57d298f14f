"""Measure a service's response time beside a batch job's downloads, without netqosd and with it.

    servers -- wire (a router) -- hop (the line and its queue) -- node -- the service and the job

A packet that is still attached to its socket slows its sender directly, as no remote queue can. A router detaches it,
and needs no real root, unlike a tc action. The results never decide the demo's exit code.
"""

from __future__ import annotations

import os
import secrets
import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass

from netqos.cli.demo.stage import run_daemon
from netqos.cli.kubectl.commands.measure import traffic as requests
from netqos.errors import Unsupported
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import percentile
from netqos.rig.buffered import BufferedFlow
from netqos.rig.devices import set_bottleneck
from netqos.rig.meter import Meter, Source
from netqos.rig.namespaces import Namespace
from netqos.rig.networks import Network
from netqos.rig.node import Rig

LINE_BPS = 100_000_000
QUEUE_MS = 20
TOTAL_BPS = LINE_BPS * 98 // 100
DOWNLOADS = 64
"""As in the service benchmark (docs/benchmarks.md)."""
_SERVICE = "service"
_JOB = "job"
_LEVELS = {_SERVICE: Level.L1, _JOB: Level.L2}
_SECTIONS = {"node": {"bandwidth": {"tx": TOTAL_BPS, "rx": TOTAL_BPS}}, "policy": {"enable": True}}
_IDLE_S = 1.0
_SETTLE_S = 3.0
_MEASURED_S = 2.0
_PORT = 8080


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """The service's response times, and the rate that the job received meanwhile."""

    responses_s: Sequence[float]
    job_bps: float

    def response_ms(self, percent: float) -> float:
        """Return a percentile of the response times."""
        return 1000 * percentile(self.responses_s, percent)


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """The service alone on the line, and beside the job without netqosd and with it."""

    idle: Measurement
    without_netqos: Measurement
    with_netqos: Measurement


def compare(backend: str) -> Comparison:
    """Measure on a new rig, with the default policy. Raises `Unsupported` if this host cannot shape ingress."""
    with Rig(pods=tuple(_LEVELS), network=Network(hop=True)) as rig:
        assert rig.hop is not None
        for direction in Direction:
            set_bottleneck(rig.hop, direction, LINE_BPS, latency_ms=QUEUE_MS)
        servers = rig.add_distant_peer()
        idle = Measurement(responses_s=_time_service(rig, time.monotonic(), _IDLE_S), job_bps=0)
        without_netqos = _beside_job(rig, servers)
        with run_daemon(rig, _LEVELS, _SECTIONS, backend) as node:
            if reason := node.not_enforced.get(Direction.RX):
                raise Unsupported(f"ingress has no guarantees here ({reason})")
            with_netqos = _beside_job(rig, servers)
            node.check()
    return Comparison(idle=idle, without_netqos=without_netqos, with_netqos=with_netqos)


def _beside_job(rig: Rig, servers: Namespace) -> Measurement:
    job = rig.pod(_JOB)
    downloads = BufferedFlow(servers, job, streams=DOWNLOADS)
    with Meter(job, {_JOB: Source(address=servers.address)}) as meter:
        downloads.start()
        from_s = time.monotonic() + _SETTLE_S
        responses_s = _time_service(rig, from_s, _MEASURED_S)
        series = meter.series()
        downloads.check()
        downloads.stop()
    return Measurement(responses_s=responses_s, job_bps=series.rate_bps(_JOB, from_s, series.at_s[-1]))


def _time_service(rig: Rig, from_s: float, seconds: float) -> list[float]:
    """Send the requests of `kubectl netqos measure` across the line, and return the times of those after `from_s`."""
    service = rig.pod(_SERVICE)
    token = secrets.token_hex()
    until_s = from_s + seconds
    window = requests.Phase(start_s=from_s, from_s=from_s, until_s=until_s, end_s=until_s)

    def serve(listener: socket.socket) -> None:
        os.environ[requests.TOKEN_VARIABLE] = token
        requests.serve(listener, requests.SILENCE_S)

    def ask() -> list[float]:
        os.environ[requests.TOKEN_VARIABLE] = token
        (timings,) = requests.time_requests(service.address, _PORT, [window])
        return [timing.seconds for timing in timings]

    with service.entered():
        listener = socket.create_server((service.address, _PORT))
    with listener:
        server = service.fork(serve, listener)
    responses_s = rig.wire.call(ask)
    server.kill()
    if not responses_s:
        raise TimeoutError(f"no request was sent in {seconds:g} s")
    return responses_s


def comparison_json(comparison: Comparison) -> dict[str, object]:
    """Convert the comparison to its part of the --json object."""
    return {
        "line_bps": LINE_BPS,
        "queue_ms": QUEUE_MS,
        "total_bps": TOTAL_BPS,
        "downloads": DOWNLOADS,
        "idle": _measurement_json(comparison.idle),
        "without_netqos": _measurement_json(comparison.without_netqos),
        "with_netqos": _measurement_json(comparison.with_netqos),
    }


def _measurement_json(measurement: Measurement) -> dict[str, object]:
    percentiles = {f"p{rank}": round(measurement.response_ms(rank), 3) for rank in (50, 95)}
    return {
        "request_ms": {"count": len(measurement.responses_s), **percentiles},
        "job_bps": round(measurement.job_bps),
    }
