"""Time a load's service under one shaper."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from statistics import fmean

from bench.rack.loads import Load, Neighbour
from bench.service.latency import BATCH_PODS, pod_bits, total_for
from bench.service.shapers import STOCK, UNSHAPED, Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import percentile
from netqos.rig.node import Rig
from testbed.namespaces import open_loop
from testbed.namespaces.batch_jobs import Job, batch_jobs
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.open_loop import Outcome
from testbed.namespaces.rack_lines import add_rack_line

_MIN_REQUESTS = 500
"""Of each size, over all seeds."""

_ALONE_S = {Direction.TX: 1.2, Direction.RX: 3}
"""The service runs for this long before the first job starts.

ebpf needs a second to recognise a new service. The agent needs up to three before it watches arrivals.
"""
_WARM_UP_S = 0.5
"""Requests count from this long after a job's start."""
_MIN_MEASURED_S = {Direction.TX: 1, Direction.RX: 2.2}
"""The agent needs up to 2 s to find the pods that a download delays."""
_CAKE_OPTIONS = "rtt 5ms no-split-gso"
"""CAKE's defaults suit an internet line: they aim at a queue of 5 ms, and split every GSO packet."""


@dataclass(frozen=True, slots=True)
class Result:
    """Each seed's outcome, and the mean use of the line in percent."""

    outcomes: Sequence[Outcome]
    use_percent: float

    def times_ms(self, size: int) -> list[float]:
        """Return the times of all seeds' requests of one size."""
        return [1000 * seconds for outcome in self.outcomes for seconds in outcome.delays[size].seconds]

    def percentile_ms(self, size: int, percent: int) -> float:
        """Return a percentile of those times."""
        return percentile(self.times_ms(size), percent)

    @property
    def timeouts(self) -> float:
        """The service's TCP timeouts."""
        return sum(outcome.timeouts for outcome in self.outcomes)

    @property
    def unfinished(self) -> int:
        """The number of requests that never finished."""
        return sum(outcome.unfinished for outcome in self.outcomes)


def measure(load: Load, shaper: str, *, seeds: int = 3) -> Result:
    """Run the load on one node. Each seed has its own arrivals, and new connections for the service and the job."""
    outcomes = []
    rates_bps = []
    with _node(load, shaper) as rig:
        pods = [rig.pod(name) for name in _service_pods(load)]
        if not load.is_new_service:
            alone_s = _ALONE_S[load.direction]
            with open_loop.serving(load.demand, pods, rig.wire, seed=seeds, seconds=alone_s) as service:
                service.result()
        for seed in range(seeds):
            seconds = _seconds_for(load, math.ceil(_MIN_REQUESTS / seeds), seed)
            serving = open_loop.serving(
                load.demand, pods, rig.wire, seed=seed, seconds=seconds, warm_up_s=_WARM_UP_S
            )
            with serving as service:
                measured_from_s = time.monotonic() + _WARM_UP_S
                with _job(rig, load, seed):
                    time.sleep(max(0, measured_from_s - time.monotonic()))
                    rates_bps.append(_rate_bps(rig, load, seconds - _WARM_UP_S))
                    outcomes.append(service.result())
    return Result(outcomes, 100 * fmean(rates_bps) / load.line.rate_bps)


def _service_pods(load: Load) -> list[str]:
    return [f"service{number}" for number in range(load.services)]


def _seconds_for(load: Load, requests: int, seed: int) -> float:
    """Return when enough requests of every size have fallen due after the warm-up."""
    missing = Counter(dict.fromkeys(load.demand.sizes, requests))
    arrivals = open_loop.arrivals(load.demand, seed=seed, pods=load.services)
    while True:
        request = next(arrivals)
        if request.due_s >= _WARM_UP_S:
            missing[request.size] -= 1
        if max(missing.values()) <= 0:
            return max(request.due_s, _WARM_UP_S + _MIN_MEASURED_S[load.direction])


@contextmanager
def _node(load: Load, shaper: str) -> Iterator[Rig]:
    levels = dict.fromkeys(_service_pods(load), Level.L1) | dict.fromkeys(BATCH_PODS, load.level)
    setup = Setup(total_bps=total_for(load.line.rate_bps), levels=levels, cake_options=_CAKE_OPTIONS)
    with Rig(pods=tuple(levels), network=network_for(load.line.rate_bps)) as rig:
        add_rack_line(rig, load.line)
        if load.has_small_packets:
            rig.wire.run(["ip", "link", "set", "wire0", "gso_max_segs", "2"])
            for pod in rig.pods.values():
                pod.run(["ip", "link", "set", "eth0", "gso_max_segs", "2"])
        # Where the node's own NIC is the bottleneck, the line has the stock node's fq_codel.
        with shaped(rig, UNSHAPED if shaper == STOCK else shaper, setup):
            yield rig


def _job(rig: Rig, load: Load, seed: int) -> AbstractContextManager[object]:
    pods = [rig.pod(name) for name in BATCH_PODS]
    if load.neighbour is Neighbour.NONE:
        return nullcontext()
    if load.neighbour is Neighbour.BURSTY:
        # With the service's own seed, the bursts would follow its requests.
        return open_loop.serving(load.bursts, pods[:1], rig.wire, seed=1000 + seed, seconds=300)
    job = Job(load.flows or 8, load.congestion, is_upload=load.direction is Direction.TX)
    if load.neighbour is Neighbour.FETCHING:
        job = job._replace(flows=load.flows or 32, object_bytes=open_loop.LARGE_BYTES)
    return batch_jobs([(job, pods)], rig.wire, max_flow_bps=load.line.rate_bps // 2)


def _rate_bps(rig: Rig, load: Load, seconds: float) -> float:
    before = pod_bits(rig, load.direction, mtu=load.line.mtu)
    start_s = time.monotonic()
    time.sleep(seconds)
    return (pod_bits(rig, load.direction, mtu=load.line.mtu) - before) / (time.monotonic() - start_s)
