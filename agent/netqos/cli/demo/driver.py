"""Run a scenario on a rig: start and stop flows, set limits and record the received traffic."""

from __future__ import annotations

import math
import operator
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import accumulate, permutations, product
from pathlib import Path
from typing import Protocol

from netqos.cli.demo.scenario import GREEDY, LOOKUP, Phase, Scenario, pod_name, series_name
from netqos.cli.demo.show import Moment
from netqos.cli.demo.verdict import Recording, Span
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series
from netqos.rig.meter import TCP_WITH_ACKS, Meter
from netqos.rig.node import Rig
from netqos.rig.probes import start_echo
from netqos.rig.stalls import StallWitness
from netqos.rig.traffic import TcpFlow, Traffic, arriving

_READ_EVERY_S = 0.05
_SHOW_EVERY_S = 0.2
_RATE_WINDOW_S = 0.5
_REQUEST_INTERVAL_S = 0.01
_STREAMS = 4
"""TCP connections per workload. With only one, a single loss would show as a dip of the whole level."""

_CONGESTION = ("cubic", "bbr", "reno")


class Node(Protocol):
    """The shaper of the rig's uplink, as the driver uses it."""

    def limit(self, pod: str, direction: Direction, bps: int) -> None:
        """Limit one direction of a pod."""
        ...

    def check(self) -> None:
        """Raise if the shaper has exited."""
        ...


def play(scenario: Scenario, rig: Rig, node: Node, show: Callable[[Moment], None]) -> Recording:
    """Run all phases and return the recording. The rig must have the scenario's pods."""
    sources = {
        series_name(direction, level): arriving(rig, pod_name(GREEDY[level].name, direction), direction)
        for direction in scenario.sides
        for level in Level
    } | {
        _acks_name(direction, level): arriving(
            rig, pod_name(GREEDY[level].name, other), direction, framing=TCP_WITH_ACKS
        )
        for direction, other in permutations(scenario.sides, 2)
        for level in Level
    }
    with _flows(rig, scenario) as flows, Meter(rig.wire, sources, interval_s=_READ_EVERY_S) as meter:
        probe = start_echo(
            rig.pod(LOOKUP.name),
            rig.wire.address,
            count=int(scenario.seconds / _REQUEST_INTERVAL_S),
            interval_s=_REQUEST_INTERVAL_S,
        )
        runner = _PhaseRunner(scenario=scenario, node=node, flows=flows, meter=meter, show=show)
        with StallWitness() as witness:
            spans = tuple(runner.run(number, phase) for number, phase in enumerate(scenario.phases, 1))
        time.sleep(2 * _READ_EVERY_S)  # one more sample, to cover the end of the last phase
        series = _with_acks(meter.stop(), scenario, spans)
        return Recording(spans=spans, series=series, delays=probe.result(timeout_s=10), stalls=witness.stalls)


def _acks_name(direction: Direction, level: Level) -> str:
    return f"{series_name(direction, level)} ACKs"


def _with_acks(series: Series, scenario: Scenario, spans: Sequence[Span]) -> Series:
    """Add to each level the ACKs for its other direction, which take up to 4% of that direction's rate.

    They belong to another pod, so they are left out from the time at which the level's workload has a limit.
    """
    counts = {}
    for direction, level in product(scenario.sides, Level):
        name, limited = series_name(direction, level), GREEDY[level].name
        until_s = min((span.start_s for span in spans if limited in span.phase.limits_bps), default=math.inf)
        all_acks = series.counts.get(_acks_name(direction, level), (0.0,) * len(series.at_s))
        acks = accumulate(
            (count * (at_s < until_s) for at_s, count in zip(series.at_s, all_acks, strict=True)), max
        )
        counts[name] = tuple(map(operator.add, series.counts[name], acks))
    return Series(at_s=series.at_s, counts=counts)


class _PhaseRunner:
    """Tracks the running flows and limits from one phase to the next."""

    def __init__(
        self,
        *,
        scenario: Scenario,
        node: Node,
        flows: Mapping[Level, tuple[TcpFlow, ...]],
        meter: Meter,
        show: Callable[[Moment], None],
    ) -> None:
        self._scenario = scenario
        self._node = node
        self._flows = flows
        self._meter = meter
        self._show = show
        self._running: set[Level] = set()
        self._limited: dict[str, Mapping[Direction, int]] = {}
        self._began_s = time.monotonic()

    def run(self, number: int, phase: Phase) -> Span:
        """Start and stop flows and set limits for a phase, then show progress until it ends."""
        start_s = time.monotonic()
        self._enter(phase)
        end_s = start_s + phase.seconds
        while (now_s := time.monotonic()) < end_s:
            self._report(number, phase, now_s)
            time.sleep(min(_SHOW_EVERY_S, max(0.0, end_s - time.monotonic())))
        return Span(phase=phase, start_s=start_s, end_s=time.monotonic())

    def _enter(self, phase: Phase) -> None:
        for level in sorted(phase.greedy - self._running, key=lambda level: level.value):
            for flow in self._flows[level]:
                flow.start()
        for level in self._running - phase.greedy:
            for flow in self._flows[level]:
                flow.stop()
        self._running = set(phase.greedy)
        for workload, limits_bps in phase.limits_bps.items():
            if self._limited.get(workload) != limits_bps:
                for direction, bps in limits_bps.items():
                    self._node.limit(pod_name(workload, direction), direction, bps)
                self._limited[workload] = limits_bps

    def _report(self, number: int, phase: Phase, now_s: float) -> None:
        self._node.check()
        for level in self._running:
            for flow in self._flows[level]:
                flow.check()
        self._show(
            Moment(
                phase=phase,
                number=number,
                elapsed_s=now_s - self._began_s,
                expectations={
                    direction: self._scenario.expectations(phase, direction)
                    for direction in self._scenario.sides
                },
                rates_bps=self._rates(now_s),
            )
        )

    def _rates(self, now_s: float) -> dict[Direction, dict[Level, float]]:
        series = self._meter.series()
        latest_s = series.at_s[-1] if series.at_s else now_s

        def rate(direction: Direction, level: Level) -> float:
            name = series_name(direction, level)
            return series.rate_bps(name, latest_s - _RATE_WINDOW_S, latest_s) if series.at_s else 0.0

        return {
            direction: {level: rate(direction, level) for level in Level}
            for direction in self._scenario.sides
        }


@contextmanager
def _flows(rig: Rig, scenario: Scenario) -> Iterator[dict[Level, tuple[TcpFlow, ...]]]:
    with Traffic(rig) as traffic:

        def flow(level: Level, direction: Direction) -> TcpFlow:
            return traffic.tcp(
                pod_name(GREEDY[level].name, direction),
                congestion=_congestion(),
                streams=_STREAMS,
                towards_pod=direction is Direction.RX,
            )

        yield {level: tuple(flow(level, direction) for direction in scenario.sides) for level in Level}


def _congestion() -> str:
    """Pick the first preferred congestion control that the kernel has; reno is always available."""
    path = Path("/proc/sys/net/ipv4/tcp_available_congestion_control")
    available = path.read_text(encoding="ascii").split()
    return next(name for name in _CONGESTION if name in available)
