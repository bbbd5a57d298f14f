"""node-pods: the delay until new pods are shaped, and guarantees, on a real Kubernetes node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace

from bench.harness.figures import Figure, Target, at_least, at_most
from bench.harness.options import Options, say
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series, percentile, summarize
from testbed.node.churn import CLASSES, AddressTimes, AddressWatcher, churn
from testbed.node.contention import RECEIVERS, SENDERS, Contention
from testbed.node.load import RX, TX, flow_name
from testbed.node.policies import M
from testbed.node.programs import find_node_programs
from testbed.node.real_node import RealNode
from testbed.node.scene import Scene, warm_up

PODS = 40
MAX_PODS = 110
CHURN_S = 120.0
_GROUP = 4
_MEASURE_S = 5.0
_TOTAL_BPS = {TX: 200 * M, RX: 150 * M}
_LINE_BPS = 165 * M
_POLICY = {
    "networkQOSStrategy": {
        "enable": True,
        "nodeBandwidthLimit": {
            "hw": {"tx": "200M", "rx": "150M"},
            "l1": {"txMin": "60M", "rxMin": "37M"},
            "l2": {"txMin": "40M", "rxMin": "53M"},
        },
    }
}
_GUARANTEES_BPS: Mapping[Direction, Mapping[Level, int]] = {
    TX: {Level.L0: 100 * M, Level.L1: 60 * M, Level.L2: 40 * M},
    RX: {Level.L0: 60 * M, Level.L1: 37 * M, Level.L2: 53 * M},
}


def node_pods(options: Options) -> list[Figure]:
    """Measure the guarantees, the last 40 arrivals on a node that fills up, and pod churn under full load."""
    with ExitStack() as stack:
        node = stack.enter_context(RealNode(find_node_programs()))
        warm_up(node)
        scene = stack.enter_context(Scene(node, "node-pods"))
        contention = Contention(scene, _POLICY, line_bps=_LINE_BPS)
        cases = {
            "guarantees": _guarantees(contention, options.runs),
            "arrivals": _arrivals(scene),
            "churn": _churned(contention, (options.minutes or CHURN_S / 60) * 60),
        }
        return [figure for case in options.chosen(cases) for figure in cases[case]]


def _guarantees(contention: Contention, runs: int) -> Iterator[Figure]:
    """Measure each direction separately, because one direction's ACKs use part of the other's guarantees."""
    for direction, members in ((TX, SENDERS), (RX, RECEIVERS)):
        label = direction.pod_word
        say(f"node-pods: guarantees, {label}, {runs} times")
        with contention.load(streams=1) as load:
            load.start(members, [direction])
            run_series = [load.series(_MEASURE_S) for _ in range(runs)]
        least = tuple(min(_worst_percent(series, members, direction).values()) for series in run_series)
        yield _one(f"{label}: worst second, of the guarantee", "%", least, at_least(98))
        totals = [summarize(_summed(series, members, direction), "all") for series in run_series]
        total_bps = _TOTAL_BPS[direction]
        used = tuple(100 * windows.mean_bps / total_bps for windows in totals)
        yield _one(f"{label}: link used", "%", used, at_least(98))
        best = tuple(100 * windows.best_bps / total_bps for windows in totals)
        yield _one(f"{label}: best second, of the total", "%", best, at_most(102))


def _worst_percent(
    series: Series, members: Mapping[str, Level], direction: Direction
) -> Mapping[Level, float]:
    """Return each level's worst second as a percentage of its guarantee."""
    return {
        level: 100
        * summarize(series, flow_name((name, direction))).worst_bps
        / _GUARANTEES_BPS[direction][level]
        for name, level in members.items()
    }


def _summed(series: Series, members: Mapping[str, Level], direction: Direction) -> Series:
    return series.summed("all", [flow_name((name, direction)) for name in members])


def _arrivals(scene: Scene) -> Iterator[Figure]:
    say(f"node-pods: new pods up to {MAX_PODS}")
    names = [f"come-{number}" for number in range(MAX_PODS - len(scene.pods.names))]
    _start(scene, names[:-PODS], at_once=MAX_PODS)
    for part, at_once in ((names[-PODS : -PODS // 2], _GROUP), (names[-PODS // 2 :], 1)):
        with AddressWatcher(scene.node) as listener:
            _start(scene, part, at_once=at_once)
            known = listener.known()
        yield from _delays(f"up to {len(scene.pods.names)} pods, {at_once} at a time", known)
    scene.pods.delete(*names)


def _start(scene: Scene, names: Sequence[str], *, at_once: int) -> None:
    for first in range(0, len(names), at_once):
        group = names[first : first + at_once]
        for number, name in enumerate(group, first):
            scene.pods.create(name, **CLASSES[number % len(CLASSES)])
        for name in group:
            scene.pods.wait_running(name)


def _churned(contention: Contention, seconds: float) -> Iterator[Figure]:
    say(f"node-pods: {PODS} pods are replaced for {seconds:.0f} s")
    scene = contention.scene
    with AddressWatcher(scene.node) as listener, contention.load(streams=1) as load:
        load.start(SENDERS, [TX])
        with load.metered() as meter:
            created = churn(scene, pods=PODS, seconds=seconds)
            series = meter.stop()
        known = listener.known()
    yield _one(f"churn of {seconds:.0f} s: pods created", "", (float(created),), None)
    yield from _delays(f"churn of {seconds:.0f} s", known)
    for level, percent in _worst_percent(_settled(series), SENDERS, TX).items():
        yield _one(
            f"churn of {seconds:.0f} s, egress: {level.name}'s worst second", "%", (percent,), at_least(95)
        )


def _settled(series: Series) -> Series:
    """Drop the first second, in which the flows converge."""
    return series.between(series.at_s[0] + 1, series.at_s[-1])


def _delays(what: str, known: Sequence[AddressTimes]) -> Iterator[Figure]:
    delays_ms = [1000 * address_times.delay_s for address_times in known]
    text = f"{what}: CNI result to shaped"
    yield _one(f"{text}: p50", "ms", (percentile(delays_ms, 50),), None)
    figure = _one(f"{text}: p95", "ms", (percentile(delays_ms, 95),), at_most(500))
    yield replace(figure, note=f"{len(delays_ms)} pods, at most {max(delays_ms):.0f} ms")


def _one(what: str, unit: str, runs: tuple[float, ...], target: Target | None) -> Figure:
    return Figure(bench="node-pods", what=what, unit=unit, runs=runs, target=target)
