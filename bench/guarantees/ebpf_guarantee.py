"""ebpf-guarantee: three saturated levels, with L0 joining late.

Rates are counted at the receiver. Without fq only the police mode can run, which has lower targets.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import product

from bench.harness.ebpf_node import PODS, M, Node, Setting, best_mode, running_node
from bench.harness.figures import Figure, at_least, number
from bench.harness.greedy_pod import greedy_pod
from bench.harness.options import Options, congestions, say
from netqos.model.levels import Direction
from netqos.rig import devices
from netqos.rig.analysis import Series, Windows, summarize
from netqos.rig.meter import TCP, Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, Traffic, arriving
from netqos_ebpf.kernel.values import Mode
from testbed.namespaces.hop_line import limit_hop

TOTALS = {"200M": 200 * M, "2G": 2000 * M, "10G": 10_000 * M}
_BEFORE_S = 0.7
_SETTLE_S = 0.6
_MEASURE_S = 2.5
_EGRESS = (Direction.TX,)
_INGRESS = (Direction.RX,)
_BOTH = tuple(Direction)


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """Greedy `pods`, of which the first joins late. `flood` names one that sends UDP at 1.5 times the total."""

    total: str
    mode: Mode
    directions: tuple[Direction, ...]
    congestion: str = "cubic"
    pods: tuple[str, ...] = ("web", "api", "batch")
    flood: str = ""
    has_delay: bool = False
    has_tight_link: bool = False

    @property
    def setting(self) -> Setting:
        return Setting(total_bps=TOTALS[self.total], ingress=self.mode)

    def _describe(self, direction: Direction) -> str:
        mode = self.setting.mode(direction)
        return f"{direction.pod_word} {'auto' if mode is Mode.HOLD else mode.value}"

    def __str__(self) -> str:
        modes = " and ".join(self._describe(direction) for direction in self.directions)
        extras = {"UDP flood": self.flood, "10 ms": self.has_delay, "link 2% above": self.has_tight_link}
        return ", ".join(
            [modes, self.total, self.congestion, *(name for name, is_on in extras.items() if is_on)]
        )


def cases(mode: Mode) -> Iterator[Case]:
    """Yield the cases for the best ingress mode of this kernel."""
    for total, directions in product(TOTALS, (_EGRESS, _INGRESS)):
        plain = Case(total=total, mode=mode, directions=directions)
        if mode is Mode.POLICE:
            yield plain
            continue
        for congestion in congestions():
            yield replace(plain, congestion=congestion)
            yield replace(plain, congestion=congestion, flood="batch")
            yield replace(plain, congestion=congestion, has_delay=True)
        yield replace(plain, has_tight_link=True)
    if mode is not Mode.POLICE:
        yield from (Case(total=total, mode=mode, directions=_BOTH) for total in TOTALS)
        yield from (Case(total=total, mode=Mode.EDT, directions=_INGRESS) for total in TOTALS)


def ebpf_guarantee(options: Options) -> list[Figure]:
    """Measure the worst second of the least served level, as a percentage of its guarantee."""
    chosen = options.chosen(cases(best_mode()))
    with running_node(chosen[0].setting) as node:
        return [guarantee(node, case, options) for case in chosen]


def guarantee(node: Node, case: Case, options: Options) -> Figure:
    node.configure(case.setting)
    runs = [_percents(case, _contend(node.rig, case)) for _ in range(options.runs)]
    worst = tuple(min(windows.worst_bps for windows in run) for run in runs)
    mean = min(windows.mean_bps for run in runs for windows in run)
    best = max(windows.best_bps for run in runs for windows in run)
    note = f"lowest mean {number(mean)}, best second {number(best)}"
    say(f"{case}: {number(min(worst))}, {note}")
    return Figure(
        bench="ebpf-guarantee",
        what=f"{case}: worst second",
        unit="%",
        runs=worst,
        target=at_least(75 if case.mode is Mode.POLICE else 97),
        note=note,
    )


def _percents(case: Case, series: Series) -> list[Windows]:
    """Return each flow's rates as percentages of its level's guarantee."""
    flow_percents = []
    for pod, direction in product(case.pods, case.directions):
        rates = summarize(series, f"{pod} {direction.value}")
        scale = 100 / case.setting.guarantee_bps(PODS[pod])
        flow_percents.append(
            Windows(
                mean_bps=rates.mean_bps * scale,
                worst_bps=rates.worst_bps * scale,
                best_bps=rates.best_bps * scale,
            )
        )
    return flow_percents


@contextlib.contextmanager
def _traffic(rig: Rig, case: Case) -> Iterator[float]:
    """Start the case's flows, and yield the time at which the late one started."""
    total_bps = case.setting.total_bps
    flood = Datagrams(rate_bps=total_bps * 3 // 2, segments=8 if total_bps < 1000 * M else 40)
    with Traffic(rig) as floods, contextlib.ExitStack() as flows:
        for pod in reversed(case.pods):
            if pod == case.pods[0]:
                time.sleep(_BEFORE_S)
            for direction in case.directions:
                if pod == case.flood:
                    floods.udp(pod, flood, towards_pod=direction is Direction.RX).start()
                else:
                    flows.enter_context(greedy_pod(rig, pod, direction, case.congestion))
        yield time.monotonic()


def _contend(rig: Rig, case: Case) -> Series:
    sources = {
        f"{pod} {direction.value}": arriving(
            rig, pod, direction, framing=udp_framing(UDP_PAYLOAD) if pod == case.flood else TCP
        )
        for pod, direction in product(case.pods, case.directions)
    }
    with _path(rig, case), Meter(rig.wire, sources) as meter, _traffic(rig, case) as joined_s:
        time.sleep(_SETTLE_S + _MEASURE_S + 0.1)
        return meter.series().between(joined_s + _SETTLE_S, joined_s + _SETTLE_S + _MEASURE_S)


@contextlib.contextmanager
def _path(rig: Rig, case: Case) -> Iterator[None]:
    """Give the switch behind the uplink the case's delay or rate."""
    assert rig.hop is not None
    ports = (devices.NEAR, devices.FAR) if case.has_delay or case.has_tight_link else ()
    if case.has_delay:
        for port in ports:
            rig.hop.run(f"tc qdisc add dev {port} root netem delay 5ms limit 100000".split())
    elif case.has_tight_link:
        limit_hop(rig.hop, case.setting.total_bps * 102 // 100)
    try:
        yield
    finally:
        for port in ports:
            rig.hop.run(["tc", "qdisc", "del", "dev", port, "root"])
