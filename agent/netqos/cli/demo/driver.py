"""Run a scenario on a rig: start and stop flows, set limits and record the received traffic."""

from __future__ import annotations

import math
import operator
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from itertools import accumulate, chain, permutations, product
from typing import Protocol

from netqos.cli.demo.repeats import play_phases
from netqos.cli.demo.scenario import GREEDY, LOOKUP, Phase, Scenario, pod_name, series_name
from netqos.cli.demo.show import Moment
from netqos.cli.demo.verdict import GRACE_S, PhaseResult, Recording, Span
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series
from netqos.rig.buffered import BufferedFlow
from netqos.rig.meter import TCP_WITH_ACKS, Meter
from netqos.rig.node import Rig
from netqos.rig.probes import merged, start_echo
from netqos.rig.stalls import StallWitness
from netqos.rig.traffic import arriving

_READ_EVERY_S = 0.05
_SHOW_EVERY_S = 0.2
_RATE_WINDOW_S = 0.5
_REQUEST_INTERVAL_S = 0.01
_START_S = 0.25
"""The longest wait for a flow to start. A shaper that drops its handshakes must not postpone the phase."""
_STREAMS = 4
"""TCP connections per workload. With only one, a single loss would show as a dip of the whole level."""


class Node(Protocol):
    """The shaper of the rig's uplink, as the driver uses it."""

    def limit(self, pod: str, direction: Direction, bps: int) -> None:
        """Limit one direction of a pod."""
        ...

    def remove_limit(self, pod: str) -> None:
        """Remove a pod's limits."""
        ...

    def check(self) -> None:
        """Raise if the shaper has exited."""
        ...


def play(
    scenario: Scenario,
    rig: Rig,
    node: Node,
    show: Callable[[Moment], None],
    *,
    report: Callable[[PhaseResult], None] = lambda _result: None,
) -> Recording:
    """Run all phases, report each result and return the recording. The rig must have the scenario's pods."""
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
        runner = _PhaseRunner(scenario=scenario, rig=rig, node=node, flows=flows, meter=meter, show=show)
        parts = play_phases(scenario, runner, report)
    spans = tuple(part.spans[0] for part in parts)
    return Recording(
        spans=spans,
        series=_with_acks(meter.series(), scenario, spans),
        delays=merged([part.delays for part in parts]),
        stalls=tuple(chain.from_iterable(part.stalls for part in parts)),
    )


def _acks_name(direction: Direction, level: Level) -> str:
    return f"{series_name(direction, level)} ACKs"


def _with_acks(series: Series, scenario: Scenario, spans: Sequence[Span]) -> Series:
    """Add to each level the ACKs for its other direction, which take up to 4% of that direction's rate.

    They belong to another pod, so they are left out from the time at which the level's workload has a limit.
    """
    counts = {}
    for direction, level in product(scenario.sides, Level):
        name = series_name(direction, level)
        limited = GREEDY[level].name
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
        rig: Rig,
        node: Node,
        flows: Mapping[Level, Sequence[BufferedFlow]],
        meter: Meter,
        show: Callable[[Moment], None],
    ) -> None:
        self._scenario = scenario
        self._rig = rig
        self._node = node
        self._flows = flows
        self._meter = meter
        self._show = show
        self._limits_bps: Mapping[str, Mapping[Direction, int]] = {}

    def run(self, phase: Phase) -> Recording:
        """Start and stop flows and set limits for a phase, then show progress until it ends."""
        with StallWitness() as witness:
            # The phase begins after these, which can take longer than `GRACE_S` on a busy machine.
            self._set_flows(phase.greedy)
            self._set_limits(phase.limits_bps)
            probe = start_echo(
                self._rig.pod(LOOKUP.name),
                self._rig.wire.address,
                count=int(phase.seconds / _REQUEST_INTERVAL_S),
                interval_s=_REQUEST_INTERVAL_S,
            )
            start_s = time.monotonic()
            end_s = start_s + phase.seconds
            while (now_s := time.monotonic()) < end_s:
                self._report(phase, start_s=start_s, now_s=now_s)
                time.sleep(min(_SHOW_EVERY_S, max(0.0, end_s - time.monotonic())))
            time.sleep(_READ_EVERY_S)  # one more sample, to cover the end of the phase
        spans = (Span(phase=phase, start_s=start_s, end_s=end_s),)
        delays = probe.result(timeout_s=10)
        series = _with_acks(self._meter.series(), self._scenario, spans)
        return Recording(spans=spans, series=series, delays=delays, stalls=witness.stalls)

    def rewind(self, previous: Phase | None) -> None:
        """Restore the flows and limits of the previous phase, and let TCP adapt to them."""
        self._set_flows(previous.greedy if previous else frozenset())
        self._set_limits(previous.limits_bps if previous else {})
        time.sleep(GRACE_S)

    def _set_flows(self, greedy: frozenset[Level]) -> None:
        for level, flows in self._flows.items():
            for flow in flows:
                if level in greedy:
                    flow.start(wait_s=_START_S)
                else:
                    flow.stop()

    def _set_limits(self, limits_bps: Mapping[str, Mapping[Direction, int]]) -> None:
        for workload in self._limits_bps.keys() - limits_bps.keys():
            for direction in self._limits_bps[workload]:
                self._node.remove_limit(pod_name(workload, direction))
        for workload, by_direction in limits_bps.items():
            for direction, bps in by_direction.items():
                self._node.limit(pod_name(workload, direction), direction, bps)
        self._limits_bps = limits_bps

    def _report(self, phase: Phase, *, start_s: float, now_s: float) -> None:
        self._node.check()
        for level in phase.greedy:
            for flow in self._flows[level]:
                flow.check()
        position = self._scenario.phases.index(phase)
        earlier_s = sum(earlier.seconds for earlier in self._scenario.phases[:position])
        self._show(
            Moment(
                phase=phase,
                number=position + 1,
                elapsed_s=earlier_s + now_s - start_s,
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
def _flows(rig: Rig, scenario: Scenario) -> Iterator[dict[Level, list[BufferedFlow]]]:
    flows: dict[Level, list[BufferedFlow]] = {level: [] for level in Level}
    with ExitStack() as stack:
        for level, direction in product(Level, scenario.sides):
            pod = rig.pod(pod_name(GREEDY[level].name, direction))
            sender, receiver = (pod, rig.wire) if direction is Direction.TX else (rig.wire, pod)
            flow = BufferedFlow(sender, receiver, streams=_STREAMS)
            stack.callback(flow.stop)
            flows[level].append(flow)
        yield flows
