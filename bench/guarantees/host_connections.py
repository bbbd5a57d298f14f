"""host-connections: rates, memory and CPU while 50,000 TCP connections of the host are in the flow table.

Each connection sends a keepalive every second, which keeps its entry alive. The baseline is the same node while the
connections are silent, and so not in the table. The keepalives' replies are host traffic and come out of L0's
guarantee, so the line is fast enough to make them a small part of it.
"""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.harness.figures import Figure, Target, at_least, at_most
from bench.harness.options import Options, say
from bench.harness.process_cost import cpu_s, resident_mib
from bench.packet_cost.edge_cost import FLOWS, backends
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import summarize
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.meter import Meter, Source
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic, arriving
from netqos.testing.states import M
from testbed.namespaces.hop_line import add_line

_LINE_BPS = 1000 * M
_TOTAL_BPS = 980 * M
_LIMIT_BPS = 50 * M
_L0_PERCENT = 40
_PROCESSES = 5
"""Each stays below the usual hard limit on open files and the number of ephemeral ports."""

_SETTLE_S = 1.0
_MEASURE_S = 2.0
_KERNEL_MEMORY = ("SUnreclaim", "Percpu", "VmallocUsed")
_ROWS: tuple[tuple[str, str, Target | None], ...] = (
    ("L0 beside four host downloads, of its guarantee", "%", at_least(95)),
    ("a host-network pod's deviation from its limit", "%", at_most(5)),
    ("the daemon's CPU", "% of a core", None),
    ("the daemon's RSS", "MiB", at_most(120)),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Node:
    rig: Rig
    daemon: Daemon


def host_connections(options: Options) -> list[Figure]:
    """Measure each backend with silent and then with active connections."""
    return [figure for backend in options.chosen(backends()) for figure in _figures(backend, options)]


def _figures(backend: str, options: Options) -> list[Figure]:
    say(f"host-connections: {backend}")
    network = Network(hop=True, families=(4,))
    with (
        backend_sections(backend) as sections,
        Rig(pods=("web", "batch"), host_pods=("host", "job"), network=network) as rig,
        _connections(rig) as activate,
    ):
        add_line(rig, _LINE_BPS)
        before_mib = _kernel_mib()
        node = _Node(rig=rig, daemon=Daemon(rig, _document(rig) | sections))
        node.daemon.start(timeout_s=60)
        try:
            silent_mib = _kernel_mib() - before_mib
            silent = [_measure(node) for _ in range(options.runs)]
            before_mib = _kernel_mib()
            os.write(activate, bytes(_PROCESSES))
            time.sleep(3)
            active_mib = silent_mib + _kernel_mib() - before_mib
            active = [_measure(node) for _ in range(options.runs)]
        finally:
            node.daemon.kill()
    columns = [
        *zip(_ROWS, zip(*active, strict=True), zip(*silent, strict=True), strict=True),
        (
            ("the machine's kernel memory, more than without netqos", "MiB", None),
            (active_mib,),
            (silent_mib,),
        ),
    ]
    return [
        Figure(
            bench="host-connections",
            what=f"{backend}, {FLOWS:,} active connections: {title}",
            unit=unit,
            runs=runs,
            target=target,
            baseline=baseline,
            baseline_name="silent",
        )
        for (title, unit, target), runs, baseline in columns
    ]


def _document(rig: Rig) -> Document:
    return {
        "node": {
            "bandwidth": {direction.value: str(_TOTAL_BPS) for direction in Direction},
            "hostIngress": "l1",
        },
        "policy": {"enable": True},
        "workloads": [
            workload(rig, "web", Level.L0),
            workload(rig, "batch", Level.L2),
            workload(rig, "job", Level.L1, limits={"ingress": str(_LIMIT_BPS)}),
        ],
    }


def _measure(node: _Node) -> tuple[float, ...]:
    """Return one value for each of `_ROWS`."""
    rig = node.rig
    pid = node.daemon.pid
    with Traffic(rig) as traffic:
        flows = [
            traffic.download(name, streams=4 if name == "host" else 1)
            for name in ("job", "host", "web", "batch")
        ]
        sources = {
            "web": arriving(rig, "web", Direction.RX),
            "job": Source(source_port=flows[0].port, at=rig.node),
        }
        for flow in flows:
            flow.start()
        time.sleep(_SETTLE_S)
        with Meter(rig.wire, sources) as meter:
            start_s = time.monotonic()
            start_cpu_s = cpu_s(pid)
            time.sleep(_MEASURE_S)
            cpu_percent = 100 * (cpu_s(pid) - start_cpu_s) / (time.monotonic() - start_s)
            series = meter.stop()
        for flow in flows:
            flow.check()
    return (
        100 * summarize(series, "web").mean_bps / (_TOTAL_BPS * _L0_PERCENT / 100),
        100 * abs(summarize(series, "job").mean_bps / _LIMIT_BPS - 1),
        cpu_percent,
        resident_mib(pid),
    )


@contextlib.contextmanager
def _connections(rig: Rig) -> Iterator[int]:
    """Open the connections, and yield a pipe on which each byte starts the keepalives of one process.

    The servers never accept, so that they need no file descriptors; the kernel answers for them.
    """
    count = FLOWS // _PROCESSES
    rig.wire.set_sysctls({"net/core/somaxconn": count})
    with contextlib.ExitStack() as stack:
        (waiting, activate) = os.pipe()
        (opened, report) = os.pipe()
        for descriptor in (waiting, activate, opened):
            stack.callback(os.close, descriptor)
        for _ in range(_PROCESSES):
            with rig.wire.entered():
                server = stack.enter_context(socket.create_server((rig.wire.address, 0), backlog=count))
            call = rig.place("host").fork(
                _keep_open, server.getsockname(), count, report=report, waiting=waiting
            )
            stack.callback(call.kill)
            if os.read(opened, 1) != b"+":
                call.result()
        os.close(report)
        yield activate


def _keep_open(server: tuple[str, int], count: int, *, report: int, waiting: int) -> None:
    connections: list[socket.socket] = []
    try:
        _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        connections = [socket.create_connection(server, timeout=30) for _ in range(count)]
    finally:
        os.write(report, b"+" if connections else b"-")
    os.read(waiting, 1)
    for index, connection in enumerate(connections):
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
            connection.setsockopt(socket.IPPROTO_TCP, option, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connection.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0"
        )  # no TIME_WAIT after a kill
        if index % (count // 100) == 0:
            time.sleep(0.01)  # spreads the keepalives over the second
    signal.pause()


def _kernel_mib() -> float:
    fields = (line.split() for line in Path("/proc/meminfo").read_text(encoding="ascii").splitlines())
    return sum(int(columns[1]) for columns in fields if columns[0].rstrip(":") in _KERNEL_MEMORY) / 1024
