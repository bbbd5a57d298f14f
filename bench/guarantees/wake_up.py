"""wake-up: 250 idle L2 workloads start sending simultaneously while L0 uses its guarantee."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator, Sequence

from bench.harness import crowd
from bench.harness.figures import Figure, at_least
from bench.harness.options import Options, say
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series
from netqos.rig.daemon import running
from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.namespaces import Namespace
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, Traffic, arriving
from netqos.testing.states import M

COUNT = 250
TOTAL_BPS = 400 * M
_L0_BPS = TOTAL_BPS // 2
_GUARANTEES = {"l1": TOTAL_BPS * 3 // 10, "l2": TOTAL_BPS // 5}
_WAKES = 3
_IDLE_S = 1.2
_AWAKE_S = 0.8
_UDP_SEGMENT = 103  # include/uapi/linux/udp.h
_PORT = 7100
_PORTS = 7


def wake_up(options: Options) -> list[Figure]:
    """Measure the delivered fraction of L0's traffic in its worst 100 ms, at 97% of its guarantee."""
    figures = []
    for direction in Direction:
        say(f"wake-up: {direction.pod_word}")
        runs = []
        idle = []
        for _ in range(options.runs):
            woken, before = _measure(direction)
            runs.append(woken)
            idle.append(before)
        figures.append(
            Figure(
                bench="wake-up",
                what=f"{direction.pod_word}, {COUNT} workloads of L2 wake: worst 100 ms of L0",
                unit="%",
                runs=tuple(runs),
                target=at_least(95),
                baseline=tuple(idle),
                baseline_name="while they are idle",
            )
        )
    return figures


def _measure(direction: Direction) -> tuple[float, float]:
    prefix = direction.value
    levels = {name: {f"{prefix}Min": str(bps)} for name, bps in _GUARANTEES.items()}
    with Rig(pods=("web", "api", crowd.NAME)) as rig:
        crowd.add_addresses(rig, COUNT)
        workloads = [
            *crowd.workloads(COUNT, level=lambda _number: Level.L2),
            {"name": "web", "match": {"addresses": [rig.pod("web").address]}, "level": "l0"},
            {"name": "api", "match": {"addresses": [rig.pod("api").address]}, "level": "l1"},
        ]
        document = crowd.config(workloads, total=str(TOTAL_BPS), rx=str(TOTAL_BPS))
        document["policy"]["levels"] = levels
        with running(rig, document):
            return _watch(rig, direction)


def _watch(rig: Rig, direction: Direction) -> tuple[float, float]:
    traffic = Traffic(rig)
    towards_pod = direction is Direction.RX
    traffic.udp("web", Datagrams(rate_bps=_L0_BPS * 97 // 100, segments=2), towards_pod=towards_pod).start()
    traffic.tcp("api", towards_pod=towards_pod).start()
    framing = udp_framing(UDP_PAYLOAD)
    web = rig.pod("web").address
    metered = {
        "arrived": arriving(rig, "web", direction, framing=framing),
        "offered": Source(address=web, framing=framing, at=rig.node, is_target=towards_pod),
    }
    pod = rig.pod(crowd.NAME)
    wire = rig.wire
    source, sink = (wire, pod) if towards_pod else (pod, wire)
    time.sleep(1)
    with _discarding_sockets(sink), Meter(rig.wire, metered, interval_s=0.01) as meter:
        time.sleep(_IDLE_S)
        woken = source.fork(_wake, crowd.addresses(COUNT), rig.wire.address, towards_pod=towards_pod)
        at_s = woken.result(timeout_s=30)
        series = meter.stop()
    traffic.stop()
    idle = _worst(series, series.at_s[0], at_s[0])
    return 100 * min(_worst(series, woken_s, woken_s + _AWAKE_S) for woken_s in at_s), 100 * idle


@contextlib.contextmanager
def _discarding_sockets(sink: Namespace) -> Iterator[None]:
    """Bind sockets that discard the workloads' packets, which avoids ICMP port-unreachable replies."""
    with contextlib.ExitStack() as stack:
        for port in range(_PORT, _PORT + _PORTS):
            with sink.entered():
                sock = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
            sock.bind(("", port))
        yield


def _worst(series: Series, start_s: float, end_s: float) -> float:
    """Return the lowest ratio of delivered to offered bytes in any 100 ms window."""
    seen = series.between(start_s, end_s)
    arrived, offered = (seen.windows(name, width_s=0.1) for name in ("arrived", "offered"))
    return min(arrived_bps / other for arrived_bps, other in zip(arrived, offered, strict=True) if other > 0)


def _wake(pods: Sequence[str], wire: str, *, towards_pod: bool) -> list[float]:
    """Start all workloads several times, with idle gaps, and return the start times.

    Each first sends 256 KB in 64 KB packets, which exceeds its burst and queue. Together they then send twice the
    link capacity.
    """
    sockets = []
    for index, pod in enumerate(pods):
        sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        sock.setsockopt(socket.IPPROTO_UDP, _UDP_SEGMENT, UDP_PAYLOAD)
        sock.bind(("" if towards_pod else pod, 0))
        sock.connect((pod if towards_pod else wire, _PORT + index % _PORTS))
        sock.setblocking(False)
        sockets.append(sock)
    large = bytes(UDP_PAYLOAD * 44)
    small = bytes(UDP_PAYLOAD * 8)
    starts_s = []
    for _ in range(_WAKES):
        starts_s.append(time.monotonic())
        for _ in range(4):
            _send_all(sockets, large)
        while time.monotonic() < starts_s[-1] + _AWAKE_S:
            _send_all(sockets, small)
            time.sleep(0.03)
        time.sleep(_IDLE_S)
    return starts_s


def _send_all(sockets: Sequence[socket.socket], data: bytes) -> None:
    for sock in sockets:
        with contextlib.suppress(OSError):  # a full queue or an ICMP port-unreachable error
            sock.send(data)
