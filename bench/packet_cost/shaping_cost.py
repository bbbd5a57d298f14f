"""shaping-cost: throughput with 500 leaves per direction, relative to a node without netqos.

No class is rate-limited in practice, so only the per-packet work differs. The nodes take one-second turns so that
machine load affects them alike, and a figure is the median ratio of adjacent turns. A third node with static HTB and
four leaves shows HTB's own cost.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from bench.harness import crowd
from bench.harness.figures import Figure, Target, at_least, number
from bench.harness.options import Options, say
from bench.harness.shapers import Case
from netqos.model.levels import Direction, Level
from netqos.rig import devices
from netqos.rig.analysis import median
from netqos.rig.daemon import Document, running, workload
from netqos.rig.meter import Meter, Source, udp_framing
from netqos.rig.networks import ROUTED, Network
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic, arriving
from testbed.namespaces import static_shapers

LEAVES = 500
_PODS = ("web", "api", "batch", "lookup")
_SMALL = 64
_WARM_S = 0.3
_MEASURE_S = 0.7
_FLOOD_BPS = 4_000_000_000
_TOTALS_G = {Direction.TX: 100, Direction.RX: 80}
_LINK_BPS = 10_000_000_000
_TURNS = 3
_GIGABITS = ("Gbit/s", 1e9)
_PACKETS = ("thousand packets per second", 1e3)

Carry = Callable[[Rig], float]
"""Runs traffic on a rig and returns its throughput in bits or packets per second."""


def shaping_cost(options: Options) -> list[Figure]:
    """Measure bulk TCP, CPU-bound and over a link, and 64-byte packets from one and four senders."""
    with nodes() as (shaped, bare), static_nodes() as static:
        figures = [
            _figure(kind, (shaped, bare, static[direction]), options)
            for direction in Direction
            for kind in _kinds(direction)
        ]
    with nodes(Network(hop=True)) as rigs:
        hops = [rig.hop for rig in rigs if rig.hop is not None]
        for hop, direction in itertools.product(hops, Direction):
            devices.set_bottleneck(hop, direction, _LINK_BPS)
        linked = [
            _Kind(what=_over_link(direction), carry=_bulk(direction), target=at_least(0.95))
            for direction in Direction
        ]
        return [*figures, *(_figure(kind, rigs, options) for kind in linked)]


def _over_link(direction: Direction) -> str:
    return f"{direction.pod_word}, bulk TCP over a link of {_LINK_BPS // 1_000_000_000} Gbit/s"


def _kinds(direction: Direction) -> list[_Kind]:
    small = [
        _Kind(
            what=f"{direction.pod_word}, 64-byte UDP from {senders}",
            carry=_small(direction, senders),
            unit=_PACKETS,
        )
        for senders in (1, 4)
    ]
    return [
        _Kind(what=f"{direction.pod_word}, bulk TCP", carry=_bulk(direction), target=at_least(0.95)),
        *small,
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Kind:
    """One traffic type. `unit` is the display unit's name and scale."""

    what: str
    carry: Carry
    target: Target | None = None
    unit: tuple[str, float] = _GIGABITS


@contextmanager
def nodes(network: Network = ROUTED) -> Iterator[tuple[Rig, Rig]]:
    """Build two identical nodes: one with netqosd and 500 leaves per direction, and one unshaped."""
    pods = (*_PODS, crowd.NAME)
    with Rig(pods=pods, network=network) as shaped, Rig(pods=pods, network=network) as bare:
        for rig in (shaped, bare):
            crowd.add_addresses(rig, LEAVES)
        with running(shaped, _document(shaped)):
            time.sleep(1)
            yield shaped, bare


@contextmanager
def static_nodes() -> Iterator[dict[Direction, Rig]]:
    """Build a node per direction with static HTB, four pod leaves and their nft rules."""
    levels = {name: Level(index % 3) for index, name in enumerate(_PODS)}
    with Rig(pods=_PODS) as tx, Rig(pods=_PODS) as rx:
        rigs = {Direction.TX: tx, Direction.RX: rx}
        for direction, rig in rigs.items():
            total_bps = _TOTALS_G[direction] * 1_000_000_000
            case = Case(total_bps=total_bps, pods=levels, direction=direction)
            static_shapers.install_static(
                rig, levels, total_bps=total_bps, bands=case.bands, direction=direction
            )
        yield rigs


def _figure(kind: _Kind, rigs: Sequence[Rig], options: Options) -> Figure:
    say(f"shaping-cost: {kind.what}")
    turns = [[kind.carry(rig) for rig in rigs] for _ in range(_TURNS * options.runs)]
    unit, scale = kind.unit
    medians = [number(median([turn[index] / scale for turn in turns])) for index in range(len(rigs))]
    with_netqos, without, *static = medians
    return Figure(
        bench="shaping-cost",
        what=f"{kind.what}: with {LEAVES} leaves against without netqos",
        unit="",
        runs=tuple(turn[0] / turn[1] for turn in turns),
        target=kind.target,
        baseline=tuple(turn[2] / turn[1] for turn in turns if static),
        baseline_name="static HTB" if static else "",
        note=f"{with_netqos} against {without} {unit}{f', static HTB {static[0]}' if static else ''}",
    )


def _document(rig: Rig) -> Document:
    workloads = [
        *crowd.workloads(LEAVES - len(_PODS), limit=lambda number: "20M" if number % 2 else None),
        *(workload(rig, name, Level(index % 3)) for index, name in enumerate(_PODS)),
    ]
    return crowd.config(workloads, total=f"{_TOTALS_G[Direction.TX]}G", rx=f"{_TOTALS_G[Direction.RX]}G")


def _bulk(direction: Direction) -> Carry:
    def carry(rig: Rig) -> float:
        with Traffic(rig) as traffic:
            traffic.tcp("web", towards_pod=direction is Direction.RX).start()
            return _rate_bps(rig, {"web": arriving(rig, "web", direction)})

    return carry


def _small(direction: Direction, senders: int) -> Carry:
    framing = udp_framing(_SMALL)

    def carry(rig: Rig) -> float:
        names = _PODS[:senders]
        datagrams = Datagrams(rate_bps=_FLOOD_BPS, payload=_SMALL, segments=1)
        metered = {name: arriving(rig, name, direction, framing=framing) for name in names}
        with Traffic(rig) as traffic:
            for name in names:
                traffic.udp(name, datagrams, towards_pod=direction is Direction.RX).start()
            return _rate_bps(rig, metered) / 8 / (framing.payload + framing.headers + 14)

    return carry


def _rate_bps(rig: Rig, metered: dict[str, Source]) -> float:
    time.sleep(_WARM_S)
    with Meter(rig.wire, metered, interval_s=0.05) as meter:
        time.sleep(_MEASURE_S)
        series = meter.stop()
    return sum(series.rate_bps(name, series.at_s[0], series.at_s[-1]) for name in metered)
