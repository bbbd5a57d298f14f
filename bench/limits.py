"""limit-accuracy: a limited workload's rate relative to its limit, during and after the first second."""

from __future__ import annotations

import time
from dataclasses import dataclass
from itertools import pairwise, product

from bench.figures import Figure, Target, at_least, at_most, number
from bench.options import Options, say
from bench.shapers import Case, M, running_daemon
from bench.timing import arrived_s
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series, median
from netqos.rig.meter import TCP, Meter, udp_framing
from netqos.rig.node import Rig
from netqos.rig.traffic import UDP_PAYLOAD, Datagrams, Flow, Traffic, arriving

LIMITS = {"1M": M, "10M": 10 * M, "100M": 100 * M, "1G": 1000 * M}
_POD = "slow"
_FIRST_S, _LATER_S = 1.0, 4.0
_SLOW_S, _SLOW_BPS = 10.0, 10 * M
"""Lower limits are measured for longer, because at 1M one large packet is 1.5% of the bytes sent in 4 s."""
_LINK_FACTOR = 4
"""The link has this multiple of the limit, and at least 100M, so that only the limit constrains the workload."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Accuracy:
    first: float
    later: float


def limit_accuracy(options: Options) -> list[Figure]:
    """Measure the first second from the first data, and the mean of the next 4 s (10 s at 1M)."""
    figures = []
    for direction, kind, (name, limit_bps) in product(Direction, ("tcp", "udp"), LIMITS.items()):
        say(f"limit-accuracy: {direction.pod_word}, {kind}, {name}")
        results = [_measure(direction, kind, limit_bps) for _ in range(options.runs)]
        what = f"{direction.pod_word} {kind} {name}"
        later = tuple(one.later for one in results)
        figures += [
            _figure(f"{what}: after the first second", later, at_least(97), note=_over(later)),
            _figure(f"{what}: first second", tuple(one.first for one in results), at_most(110)),
        ]
    return figures


def _over(results: tuple[float, ...]) -> str:
    """Return a note if the median misses the upper target of 101%."""
    return "" if median(results) <= 101 else f"NO: over 101 % ({number(median(results))})"


def _figure(what: str, runs: tuple[float, ...], target: Target, *, note: str = "") -> Figure:
    return Figure(bench="limit-accuracy", what=what, unit="%", runs=runs, target=target, note=note)


def _measure(direction: Direction, kind: str, limit_bps: int) -> _Accuracy:
    total_bps = max(100 * M, _LINK_FACTOR * limit_bps)
    later_s = _SLOW_S if limit_bps < _SLOW_BPS else _LATER_S
    case = Case(total_bps=total_bps, pods={_POD: Level.L1}, direction=direction, limits_bps={_POD: limit_bps})
    framing = TCP if kind == "tcp" else udp_framing(UDP_PAYLOAD)
    with Rig(pods=(_POD,)) as rig, running_daemon(rig, case):
        traffic = Traffic(rig)
        towards_pod = direction is Direction.RX
        if kind == "tcp":
            flow: Flow = traffic.tcp(_POD, towards_pod=towards_pod)
        else:
            segments = 8 if limit_bps >= 100 * M else 1
            datagrams = Datagrams(rate_bps=limit_bps * 3 // 2, segments=segments)
            flow = traffic.udp(_POD, datagrams, towards_pod=towards_pod)
        metered = {_POD: arriving(rig, _POD, direction, framing=framing)}
        with Meter(rig.wire, metered, interval_s=0.02) as meter:
            time.sleep(0.1)
            flow.start()
            time.sleep(_FIRST_S + later_s + 0.5)
            series = meter.stop()
        traffic.stop()
    return _shares(series, limit_bps, later_s)


def _shares(series: Series, limit_bps: int, later_s: float) -> _Accuracy:
    start_s = arrived_s(series, _POD, series.at_s[0], series.at_s[-1])
    first = series.rate_bps(_POD, start_s, start_s + _FIRST_S)
    later = _between_arrivals_bps(series.between(start_s + _FIRST_S, start_s + _FIRST_S + later_s))
    return _Accuracy(first=100 * first / limit_bps, later=100 * later / limit_bps)


def _between_arrivals_bps(series: Series) -> float:
    """Return the rate between the first and last readings that saw new data."""
    counts = series.counts[_POD]
    arrivals = [index for index, (then, now) in enumerate(pairwise(counts), 1) if now > then]
    low, high = arrivals[0], arrivals[-1]
    return (counts[high] - counts[low]) * 8 / (series.at_s[high] - series.at_s[low])
