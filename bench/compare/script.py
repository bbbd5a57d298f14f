"""The traffic sequence that every enforcer gets, and the timestamps of its phases."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from functools import partial

from bench.compare.short_flows import Server, start_flows
from bench.compare.surface import ASKER, RECEIVERS, SENDERS, Policy
from netqos.model.levels import Direction, Level, PerDirection
from netqos.rig.meter import Source, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, TcpFlow, Traffic, UdpFlood, arriving

METER_S = 0.05
NODE = "node"
NODE_SHARE = 0.25
"""The host's own ingress traffic, as a fraction of the ingress total."""

_SHORT_PORT = 7200
_NODE_PORT = 7250
_FLOOD = 1.5
"""L2's flood rate, as a multiple of the total."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Times:
    """The duration of each phase.

    L1 and L2 start alone, and L0 joins. Each level then stops and restarts. Host ingress and short flows come last.
    `edge_s` is the length of each phase of the cases in `edge.py`.
    """

    before_s: float = 1.0
    join_s: float = 4.5
    gone_s: float = 1.0
    back_s: float = 1.2
    node_s: float = 1.2
    short_s: float = 1.6
    edge_s: float = 3.0

    def scaled(self, factor: float) -> Times:
        """Return all durations multiplied by `factor`."""
        return replace(
            self, **{time_field.name: getattr(self, time_field.name) * factor for time_field in fields(self)}
        )

    @property
    def greedy_s(self) -> float:
        """The duration of the bulk traffic."""
        parts = [self.join_s, *[self.gone_s, self.back_s] * len(Level), self.node_s]
        return self.before_s + sum(parts) + len(parts) * METER_S


@dataclass(frozen=True, slots=True, kw_only=True)
class Mark:
    """A phase of unchanged traffic, after `level` joined, stopped or restarted (`kind`: join, gone or back)."""

    kind: str
    level: Level
    start_s: float
    end_s: float


def source_name(direction: Direction, level: Level) -> str:
    """Return the name of a level's source in the series."""
    return f"{direction.value} {level.name}"


class Script:
    """One bulk flow per level and direction, each with its own pod, and a UDP stream to the host."""

    def __init__(self, rig: Rig, traffic: Traffic, policy: Policy, *, congestion: str) -> None:
        """Start the receivers. Each flow is created twice, because each level restarts once."""

        def create_flows(level: Level) -> list[TcpFlow]:
            out, into = (_pod(pods, level) for pods in (SENDERS, RECEIVERS))
            return [
                traffic.tcp(out, congestion=congestion),
                traffic.tcp(into, congestion=congestion, towards_pod=True),
            ]

        self._first = {level: create_flows(level) for level in Level}
        self._restarted = {level: create_flows(level) for level in Level}
        destination = (rig.node.address, _NODE_PORT)
        with rig.node.entered():
            self._receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._receiver.bind(destination)
        rate_bps = int(policy.totals_bps.rx * NODE_SHARE)
        self._to_node = UdpFlood(rig.wire, destination, Datagrams(rate_bps=rate_bps, segments=4))
        self._traffic = traffic

    def run(self, times: Times) -> tuple[list[Mark], tuple[float, float]]:
        """Run the sequence. Return the phases, and the start and end time of the host's ingress."""
        marks = []
        for level in (Level.L1, Level.L2):
            _start(self._first[level])
        time.sleep(times.before_s)
        marks.append(_mark("join", Level.L0, times.join_s, partial(_start, self._first[Level.L0])))
        for level in Level:
            marks.append(_mark("gone", level, times.gone_s, partial(_stop, self._first[level])))
            marks.append(_mark("back", level, times.back_s, partial(_start, self._restarted[level])))
        start_s = time.monotonic()
        self._to_node.start()
        time.sleep(times.node_s)
        end_s = time.monotonic()
        for flow in (flow for flows in self._restarted.values() for flow in flows):
            flow.check()
        return marks, (start_s, end_s)

    def stop(self) -> None:
        """Stop all traffic."""
        self._to_node.stop()
        self._receiver.close()
        self._traffic.stop()


def _mark(kind: str, level: Level, for_s: float, begin: Callable[[], None]) -> Mark:
    start_s = time.monotonic()
    begin()
    time.sleep(for_s)
    mark = Mark(kind=kind, level=level, start_s=start_s, end_s=time.monotonic())
    time.sleep(METER_S)  # ensures a reading between this phase and the next
    return mark


def _start(flows: Sequence[TcpFlow]) -> None:
    for flow in flows:
        flow.start()


def _stop(flows: Sequence[TcpFlow]) -> None:
    for flow in flows:
        flow.check()
        flow.stop()


def _pod(pods: Mapping[str, Level], level: Level) -> str:
    return next(name for name, other in pods.items() if other is level)


def sources(rig: Rig) -> dict[str, Source]:
    """Return the meter sources: each level's bulk flows, and the host's ingress."""
    pod_sources = {
        source_name(direction, level): arriving(rig, _pod(pods, level), direction)
        for direction, pods in ((Direction.TX, SENDERS), (Direction.RX, RECEIVERS))
        for level in Level
    }
    framing = udp_framing(UDP_PAYLOAD)
    return {
        **pod_sources,
        NODE: Source(address=rig.node.address, framing=framing, at=rig.node, is_target=True),
    }


def short_flows(rig: Rig, traffic: Traffic, policy: Policy, times: Times) -> PerDirection[tuple[float, ...]]:
    """Time short L0 flows in both directions while L2 floods both."""
    for direction, pods in ((Direction.TX, SENDERS), (Direction.RX, RECEIVERS)):
        datagrams = Datagrams(rate_bps=int(policy.totals_bps[direction] * _FLOOD))
        traffic.udp(_pod(pods, Level.L2), datagrams, towards_pod=direction is Direction.RX).start()
    time.sleep(times.short_s / 8)
    servers = PerDirection(tx=Server(rig.wire, _SHORT_PORT), rx=Server(rig.wire, _SHORT_PORT + 1))
    client = rig.pod(ASKER)
    calls = {
        direction: start_flows(
            client, servers[direction], towards_source=direction is Direction.RX, for_s=times.short_s
        )
        for direction in Direction
    }
    flow_times = {
        direction: tuple(call.result(timeout_s=times.short_s + 30)) for direction, call in calls.items()
    }
    traffic.stop()
    return PerDirection(tx=flow_times[Direction.TX], rx=flow_times[Direction.RX])
