"""fast-nic: what shaping costs Redis on a link that is not full, on nodes with 110 pods and a total of 98G.

The nodes are measured in turn. Both ends of the traffic share the machine's CPUs, so the CPU is the bottleneck. Under
`./dev vm` there is one CPU, whose time counts instructions.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress

from bench.harness import crowd
from bench.harness.figures import Figure, at_least
from bench.harness.options import Options
from bench.service import redis
from bench.service.shapers import EBPF, TC, UNSHAPED, Setup, shaped
from netqos.model.levels import Level
from netqos.rig.analysis import median
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.processes import Call
from testbed.namespaces.hop_line import FAST_NIC_QUEUES

_TOTAL_BPS = 98_000_000_000
_PODS = 110
_JOB = "job"
_VALUE_BYTES = 200
_TURNS = 10
_REQUESTS = 10_000
_TARGET_PERCENTS = {TC: 85, EBPF: 95}

_BATCH_DATAGRAMS = 64
_DATAGRAMS_PER_S = 50_000
_DATAGRAM_BYTES = 200
_MAX_JOB_S = 60
_UDP_SEGMENT = 103


def fast_nic(options: Options) -> list[Figure]:
    """Measure the request rate, and with two CPUs also the p99 beside a job on the other CPU."""
    cpus = sorted(os.sched_getaffinity(0))
    own_cpu = cpus[0]
    other_cpu = cpus[-1]
    with ExitStack() as stack:
        rigs = {shaper: stack.enter_context(_node(shaper, own_cpu)) for shaper in (UNSHAPED, TC, EBPF)}
        rates = _in_turn(rigs, options, lambda rig: _benchmark(rig, other_cpu, clients=50)["rps"])
        figures = [_rate_figure(shaper, rates) for shaper in _TARGET_PERCENTS]
        if own_cpu != other_cpu:
            delays = _in_turn(rigs, options, lambda rig: _p99_beside_job(rig, own_cpu, job_cpu=other_cpu))
            figures += [_delay_figure(shaper, delays) for shaper in _TARGET_PERCENTS]
    return figures


@contextmanager
def _node(shaper: str, redis_cpu: int) -> Iterator[Rig]:
    levels = {redis.POD: Level.L1, _JOB: Level.L2}
    setup = Setup(total_bps=_TOTAL_BPS, levels=levels, crowd_pods=_PODS - len(levels))
    network = Network(uplink_queues=FAST_NIC_QUEUES)
    with Rig(pods=(*levels, crowd.NAME), network=network) as rig:
        crowd.add_devices(rig, setup.crowd_pods)
        os.sched_setaffinity(redis.start(rig, _VALUE_BYTES), {redis_cpu})
        with shaped(rig, shaper, setup):
            yield rig


def _in_turn(
    rigs: Mapping[str, Rig], options: Options, measure: Callable[[Rig], float]
) -> dict[str, list[float]]:
    results: dict[str, list[float]] = {shaper: [] for shaper in rigs}
    for _ in range(_TURNS * options.runs):
        for shaper, rig in rigs.items():
            results[shaper].append(measure(rig))
    return results


def _benchmark(rig: Rig, cpu: int, *, clients: int) -> dict[str, float]:
    return redis.benchmark(rig, _VALUE_BYTES, requests=_REQUESTS, clients=clients, cpu=cpu)


def _p99_beside_job(rig: Rig, own_cpu: int, *, job_cpu: int) -> float:
    job = Call(lambda: _compute_and_receive(rig, job_cpu))
    try:
        return _benchmark(rig, own_cpu, clients=1)["p99_latency_ms"]
    finally:
        job.kill()


def _compute_and_receive(rig: Rig, cpu: int) -> None:
    """Keep a CPU busy, and let the job's datagrams arrive on it in batches, as from a NIC's interrupt."""
    os.sched_setaffinity(0, {cpu})
    pod = rig.pod(_JOB)
    with pod.entered():
        receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with rig.wire.entered():
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    receiver.bind((pod.address, 0))
    receiver.setblocking(False)
    sender.connect(receiver.getsockname())
    # The wire splits one GSO packet into a batch, which the node then handles in one softirq.
    rig.wire.run(["ip", "link", "set", "wire0", "gso_max_segs", "1"])
    sender.setsockopt(socket.IPPROTO_UDP, _UDP_SEGMENT, _DATAGRAM_BYTES)
    batch = bytes(_BATCH_DATAGRAMS * _DATAGRAM_BYTES)
    due_s = time.monotonic()
    end_s = due_s + _MAX_JOB_S
    while due_s < end_s:
        sender.send(batch)
        due_s += _BATCH_DATAGRAMS / _DATAGRAMS_PER_S
        while time.monotonic() < due_s:
            with suppress(BlockingIOError):
                receiver.recv(_DATAGRAM_BYTES)


def _rate_figure(shaper: str, rates: Mapping[str, list[float]]) -> Figure:
    pairs = zip(rates[shaper], rates[UNSHAPED], strict=True)
    return Figure(
        bench="fast-nic",
        what=f"{shaper}: requests over 50 connections, of the unshaped rate",
        unit="%",
        runs=tuple(100 * rate / unshaped_rate for rate, unshaped_rate in pairs),
        target=at_least(_TARGET_PERCENTS[shaper]),
        note=f"{median(rates[shaper]):.0f} a second, and {median(rates[UNSHAPED]):.0f} unshaped",
    )


def _delay_figure(shaper: str, delays_ms: Mapping[str, list[float]]) -> Figure:
    return Figure(
        bench="fast-nic",
        what=f"{shaper}: p99 on Redis's own CPU, beside a job that receives 1% of 10G",
        unit="ms",
        runs=tuple(delays_ms[shaper]),
        baseline=tuple(delays_ms[UNSHAPED]),
        baseline_name=UNSHAPED,
    )
