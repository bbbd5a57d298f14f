"""The comparison's cases for traffic that passes no veth pair: the host's, a host-network pod's and a macvlan pod's.

Such traffic can miss an enforcer's own queues, so the rig has a line behind the uplink, 2 percent above the total.
All chosen cases run in turn on one rig.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from bench.compare.surface import RECEIVERS, Enforcer, M, OtherPod, Policy, usual_bands
from bench.harness.timing import longest_gap_s
from netqos.host.cgroups.lookup import Cgroups
from netqos.model.levels import Direction, Level, PerDirection
from netqos.rig.analysis import Series, summarize
from netqos.rig.meter import Meter, Source
from netqos.rig.networks import NETWORKS, Network
from netqos.rig.node import Rig
from netqos.rig.session import Session
from netqos.rig.traffic import Traffic, arriving
from testbed import features
from testbed.namespaces.hop_line import add_line

LINE_BPS = 200 * M
TOTAL_BPS = 196 * M
LIMIT_BPS = 40 * M
DOWNLOADS = 4
_HOST = "host"
_JOB = "job"
_LIMITED = "limited"
_GREEDY = "greedy"
_SETTLE = 1 / 3
"""The part of a phase that is not measured."""

Values = Iterator[tuple[str, float]]


@dataclass(slots=True, kw_only=True)
class _Stage:
    """A rig with its enforcer. `gap_s` is the longest time between two readings so far."""

    rig: Rig
    policy: Policy
    phase_s: float
    congestion: str
    gap_s: float = 0.0

    def watch(self, sources: Mapping[str, Source]) -> Series:
        """Let the started traffic settle, and return the readings of the rest of the phase."""
        time.sleep(_SETTLE * self.phase_s)
        with Meter(self.rig.wire, sources) as meter:
            time.sleep((1 - _SETTLE) * self.phase_s)
            while len(meter.series().at_s) < 2:  # the meter may start late on a busy machine
                time.sleep(0.01)
            series = meter.stop()
        self.gap_s = max(self.gap_s, longest_gap_s(series))
        return series

    def start_levels(self, traffic: Traffic, levels: Sequence[Level]) -> dict[str, Source]:
        """Start one download in each level, and return their sources by level."""
        pods = {level: name for name, level in RECEIVERS.items() if level in levels}
        for name in pods.values():
            traffic.download(name, congestion=self.congestion).start()
        return {level.name: arriving(self.rig, name, Direction.RX) for level, name in pods.items()}

    def of_guarantee(self, series: Series, level: Level) -> float:
        """Return a level's mean ingress as a percentage of its guarantee."""
        return _percent(series, level.name, self.policy.guarantee_bps(Direction.RX, level))


def _host_downloads(stage: _Stage) -> Values:
    rig = stage.rig
    with Traffic(rig) as traffic, Session(rig.place(_HOST), rig.wire) as session:
        sources = stage.start_levels(traffic, tuple(Level))
        pull = traffic.download(_HOST, congestion=stage.congestion, streams=DOWNLOADS)
        pull.start()
        series = stage.watch({**sources, _HOST: Source(source_port=pull.port, at=rig.node)})
        pull.check()
    delays = session.delays.between(series.at_s[0], series.at_s[-1])
    yield "downloads.l0", stage.of_guarantee(series, Level.L0)
    yield "downloads.l2", stage.of_guarantee(series, Level.L2)
    yield "downloads.host", _percent(series, _HOST, TOTAL_BPS)
    yield "downloads.request", 1000 * (delays if delays.seconds else session.delays).percentile_s(50)


def _host_limit(stage: _Stage) -> Values:
    with Traffic(stage.rig) as traffic:
        flow = traffic.download(_JOB, congestion=stage.congestion)
        flow.start()
        series = stage.watch({_JOB: Source(source_port=flow.port, at=stage.rig.node)})
        flow.check()
    yield "host-limit.rx", _percent(series, _JOB, LIMIT_BPS)


def _macvlan(stage: _Stage) -> Values:
    for direction in Direction:
        with Traffic(stage.rig) as traffic:
            flow = traffic.tcp(_LIMITED, congestion=stage.congestion, towards_pod=direction is Direction.RX)
            flow.start()
            series = stage.watch({_LIMITED: arriving(stage.rig, _LIMITED, direction)})
            flow.check()
        yield f"macvlan.{direction.value}", _percent(series, _LIMITED, LIMIT_BPS)
    with Traffic(stage.rig) as traffic:
        sources = stage.start_levels(traffic, (Level.L0, Level.L1))
        flow = traffic.download(_GREEDY, congestion=stage.congestion, streams=DOWNLOADS)
        flow.start()
        series = stage.watch(sources)
        flow.check()
    yield "macvlan.l0", stage.of_guarantee(series, Level.L0)


def _percent(series: Series, name: str, of_bps: int) -> float:
    return 100 * summarize(series, name).mean_bps / of_bps


CASES: Mapping[str, Callable[[_Stage], Values]] = {
    "host-downloads": _host_downloads,
    "host-limit": _host_limit,
    "macvlan": _macvlan,
}


def lack(case: str) -> str | None:
    """Return the reason why a case cannot run on this machine, or None."""
    if case == "macvlan":
        return None if features.find("macvlan").is_present else "the kernel has no macvlan"
    tree = Cgroups().hierarchy.tree
    is_writable = tree is not None and os.access(tree, os.W_OK)
    return None if is_writable else "host-network pods need a writable cgroup v2, and so root"


def run_cases(
    enforcer: Enforcer, cases: Sequence[str], *, phase_s: float, congestion: str
) -> tuple[dict[str, float], float]:
    """Run the cases on a fresh rig. Return the values by `MEASURES` key, and the meter's longest gap in seconds."""
    host_pods = {"host-downloads": _HOST, "host-limit": _JOB}
    with Rig(
        pods=tuple(RECEIVERS),
        host_pods=[name for case, name in host_pods.items() if case in cases],
        network=Network(hop=True),
    ) as rig:
        add_line(rig, LINE_BPS)
        if "macvlan" in cases:
            for name in (_LIMITED, _GREEDY):
                rig.add_pod(name, network=NETWORKS["macvlan"])
        stage = _Stage(rig=rig, policy=_policy(cases), phase_s=phase_s, congestion=congestion)
        enforcer.start(rig)
        try:
            enforcer.apply(stage.policy)
            values = {key: value for case in cases for key, value in CASES[case](stage)}
        finally:
            enforcer.stop()
    return values, stage.gap_s


def _policy(cases: Sequence[str]) -> Policy:
    totals = PerDirection(tx=TOTAL_BPS, rx=TOTAL_BPS)
    others: dict[str, OtherPod] = {}
    if "host-limit" in cases:
        others[_JOB] = OtherPod(level=Level.L1, limits_bps={Direction.RX: LIMIT_BPS})
    if "macvlan" in cases:
        others[_GREEDY] = OtherPod(level=Level.L2)
        others[_LIMITED] = OtherPod(level=Level.L1, limits_bps=dict.fromkeys(Direction, LIMIT_BPS))
    policy = Policy(totals_bps=totals, bands=totals.map(usual_bands), pods=RECEIVERS, other_pods=others)
    return replace(policy, host_ingress=Level.L1) if "host-downloads" in cases else policy
