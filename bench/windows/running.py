"""Run one case under one daemon."""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field

import psutil

from bench.scenarios.agent import shaping
from bench.scenarios.model import BusyService, Scenario, Transfer
from bench.service.latency import total_for
from bench.windows.cases import IMPAIRED_PORT, Case
from netqos.model.levels import Direction
from netqos.model.traffic import wire_bytes
from netqos.rig.namespaces import Namespace
from netqos.rig.node import Rig
from netqos.rig.processes import Call
from testbed import releases
from testbed.namespaces import open_loop
from testbed.namespaces.hop_line import add_line, network_for
from testbed.namespaces.rack_lines import add_rack_line, set_distances, set_path

_FETCH_SIZES = (100_000, 1_000_000, 100_000_000)
_SERVICE = "service"
_ALONE_S = 3.0
_GROWTH_S = 1.0
_WARM_UP_S = 2.0
_MEASURED_S = 3.0
_MAX_S = 300
_CHUNK_BYTES = 100_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """One seed's figures. `fetches_ms` is by the sender's further delay in ms and the size."""

    p50_ms: float = 0.0
    p99_ms: float = 0.0
    rates_bps: Sequence[float] = ()
    cpu_ns_per_byte: float = 0.0
    fetches_ms: dict[tuple[int, int], float] = field(default_factory=dict)


def measure(
    case: Case,
    backend: str,
    *,
    commit: str | None = None,
    has_windows: bool = True,
    seeds: int = 3,
    first_seed: int = 0,
) -> list[Run]:
    """Run the daemon of a commit, or else the working tree's. Each seed has new connections."""
    scenario = _scenario(case)
    with Rig(pods=(_SERVICE, *_names(case)), network=network_for(case.line.rate_bps)) as rig:
        if case.is_real_time:
            add_line(rig, case.line.rate_bps)
        else:
            add_rack_line(rig, case.line)
        if case.impairment:
            set_path(rig, IMPAIRED_PORT, from_server=case.impairment)
        if "loss" in case.impairment:  # netem would drop whole GSO packets
            rig.wire.run(["ip", "link", "set", "wire0", "gso_max_segs", "1"])
        env = releases.unpack(commit, rig.folder / "base") if commit else None
        loop = {} if has_windows else {"receiveWindows": False}
        with shaping(rig, scenario, backend, env=env, loop=loop) as daemon, _busy_cpus(rig, case):
            with _serving(rig, case, seed=first_seed + seeds, seconds=_ALONE_S) as service:
                service.result()
            runs = []
            for seed in range(first_seed, first_seed + seeds):
                _place_senders(rig, case, has_grown=False)
                if case.is_quiet:
                    runs.append(_time_fetches(rig, case, seed))
                    continue
                with ExitStack() as jobs:
                    serving = _serving(rig, case, seed=seed, seconds=_WARM_UP_S + _MEASURED_S)
                    service = jobs.enter_context(serving)
                    start_s = time.monotonic()
                    for name, pod in zip(_names(case), case.pods, strict=True):
                        jobs.enter_context(pod.work(rig, name))
                    if case.restarts:
                        daemon.stop()
                        daemon.start(env=env)
                    runs.append(_watch(rig, case, service, start_s))
            return runs


def _names(case: Case) -> list[str]:
    return [f"job{number}" for number in range(len(case.pods))]


def _demand(case: Case) -> open_loop.Demand:
    """Let the service receive messages of 32 kB: a tenth of the line, up to 50 Mbit/s."""
    rate_bps = min(case.line.rate_bps / 10, 50e6)
    return open_loop.Demand(direction=Direction.RX, rate_bps=rate_bps, sizes={open_loop.MEDIUM_BYTES: 1})


def _scenario(case: Case) -> Scenario:
    pods = (
        Transfer(
            name=name,
            direction=Direction.RX,
            level=pod.level,
            limit_bps=pod.limit_bps,
            is_under_shared_limit=bool(case.shared_limit_bps),
        )
        for name, pod in zip(_names(case), case.pods, strict=True)
    )
    return Scenario(
        total_bps=total_for(case.line.rate_bps),
        shared_limit_bps=case.shared_limit_bps,
        services=(BusyService(name=_SERVICE, demand=_demand(case), seed=0),),
        steady=tuple(pods),
    )


def _serving(
    rig: Rig, case: Case, *, seed: int, seconds: float
) -> AbstractContextManager[Call[open_loop.Outcome]]:
    return open_loop.serving(
        _demand(case), [rig.pod(_SERVICE)], rig.wire, seed=seed, seconds=seconds, warm_up_s=_WARM_UP_S
    )


def _place_senders(rig: Rig, case: Case, *, has_grown: bool) -> None:
    delays_ms = {
        name: pod.delay_ms + (pod.growth_ms if has_grown else 0)
        for name, pod in zip(_names(case), case.pods, strict=True)
        if pod.delay_ms or pod.growth_ms
    }
    if delays_ms:
        set_distances(rig, case.line, delays_ms)


@contextmanager
def _busy_cpus(rig: Rig, case: Case) -> Iterator[None]:
    def spin() -> None:
        end_s = time.monotonic() + _MAX_S
        while time.monotonic() < end_s:
            pass

    with ExitStack() as stack:
        for _ in os.sched_getaffinity(0) if case.has_busy_cpus else ():
            stack.callback(rig.node.fork(spin).kill)
        yield


def _watch(rig: Rig, case: Case, service: Call[open_loop.Outcome], start_s: float) -> Run:
    _sleep_until(start_s + _GROWTH_S)
    _place_senders(rig, case, has_grown=True)
    _sleep_until(start_s + _WARM_UP_S)
    before = _received_bytes(rig, case)
    before_s = time.monotonic()
    kernel_before_s = _kernel_s()
    _sleep_until(start_s + _WARM_UP_S + _MEASURED_S)
    moved = [new - old for old, new in zip(before, _received_bytes(rig, case), strict=True)]
    elapsed_s = time.monotonic() - before_s
    kernel_s = _kernel_s() - kernel_before_s
    delays = service.result().delays[open_loop.MEDIUM_BYTES]
    return Run(
        cpu_ns_per_byte=1e9 * kernel_s / max(1, sum(moved)),
        rates_bps=[8 * pod_bytes / elapsed_s for pod_bytes in moved],
        p50_ms=1000 * delays.percentile_s(50),
        p99_ms=1000 * delays.percentile_s(99),
    )


def _sleep_until(end_s: float) -> None:
    time.sleep(max(0, end_s - time.monotonic()))


def _kernel_s() -> float:
    """Return the machine's CPU time in the kernel, which includes the senders and the line."""
    times = psutil.cpu_times()
    return float(times.system + times.softirq + times.irq)


def _received_bytes(rig: Rig, case: Case) -> list[int]:
    links = json.loads(rig.node.run(["ip", "-json", "-statistics", "link", "show", "type", "veth"]).stdout)
    sent = {link["ifname"]: link["stats64"]["tx"] for link in links}
    counters = [sent[rig.pod(name).link] for name in _names(case)]
    return [wire_bytes(counter["bytes"], counter["packets"], mtu=1500) for counter in counters]


def _time_fetches(rig: Rig, case: Case, seed: int) -> Run:
    fetches_ms = {}
    with _serving(rig, case, seed=seed, seconds=_MAX_S):
        for name, pod in zip(_names(case), case.pods, strict=True):
            for size in _FETCH_SIZES:
                time.sleep(0.1)
                fetches_ms[pod.delay_ms, size] = 1000 * _fetch_s(rig.pod(name), rig.wire, size)
    return Run(fetches_ms=fetches_ms)


def _fetch_s(pod: Namespace, peer: Namespace, size: int) -> float:
    """Time a fetch from its SYN to its last byte."""
    with peer.entered():
        listener = socket.create_server((peer.address, 0))
    with pod.entered():
        client = socket.socket()

    def send() -> None:
        source = os.memfd_create("payload")
        os.write(source, bytes(_CHUNK_BYTES))
        with listener.accept()[0] as connection:
            for _ in range(size // _CHUNK_BYTES):
                os.sendfile(connection.fileno(), source, 0, _CHUNK_BYTES)

    with listener, client:
        sender = peer.fork(send)
        sink = bytearray(10 * _CHUNK_BYTES)
        start_s = time.monotonic()
        client.connect(listener.getsockname())
        while client.recv_into(sink, 0, socket.MSG_TRUNC):
            pass
        took_s = time.monotonic() - start_s
    sender.result()
    return took_s
