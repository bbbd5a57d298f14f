"""Play a case of `simulated_cases` with the real daemon and kernel, and in the simulator."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from netqos.model.levels import Direction, Level
from netqos.rig.daemon import Document, running, workload
from netqos.rig.meter import TCP, Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, Traffic, arriving
from netqos.simulation.flows import Kind, parse_demand
from netqos.simulation.predict import predict
from netqos.simulation.scenario import read_scenario
from testbed.setups.simulated_cases import Case


def predicted_bps(case: Case) -> tuple[int, Mapping[Level, float]]:
    """Return the total, and the predicted rate of each level that has pods."""
    (prediction,) = predict(read_scenario(text_of(case), case.name))
    levels_bps = prediction.phases[-1].levels_bps
    return prediction.total_bps, {level: float(levels_bps[level]) for level in Level if pods_of(case, level)}


def pods_of(case: Case, level: Level) -> tuple[str, ...]:
    """Return the names of a level's pods."""
    return tuple(name for name, pod in case.each.items() if Level.parse(pod.level) is level)


def text_of(case: Case) -> str:
    """Serialize the scenario."""
    return json.dumps(case.scenario)


def _document(rig: Rig, case: Case) -> Document:
    direction_name = case.way.pod_word
    workloads = []
    for name, pod in case.each.items():
        level = Level.parse(pod.level)
        assert level is not None
        more = {"limits": {direction_name: pod.limit}} if pod.limit else {}
        workloads.append(workload(rig, name, level, **more))
    return {**case.head, "workloads": workloads}


@contextmanager
def played(case: Case) -> Iterator[Meter]:
    """Run a scenario's traffic under netqosd, and meter each pod."""
    towards_pod = case.way is Direction.RX
    metered = {}
    with Rig(pods=tuple(case.each)) as rig, running(rig, _document(rig, case)), Traffic(rig) as traffic:
        for name, pod in case.each.items():
            demand = parse_demand(pod.wants)
            if demand.kind is Kind.UDP:
                datagrams = Datagrams(rate_bps=demand.rate_bps or 0, segments=4)
                traffic.udp(name, datagrams, towards_pod=towards_pod).start()
            else:
                traffic.tcp(name, streams=demand.flows, towards_pod=towards_pod).start()
            framing = udp_framing(UDP_PAYLOAD) if demand.kind is Kind.UDP else TCP
            metered[name] = arriving(rig, name, case.way, framing=framing)
        with Meter(rig.wire, metered) as meter:
            yield meter
