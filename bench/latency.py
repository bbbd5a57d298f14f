"""latency-flood: the delay of 64-byte L0 requests, sent every 10 ms while L2 floods UDP at twice the total."""

from __future__ import annotations

import time
from itertools import product

from bench.figures import Figure, at_most, number
from bench.options import Options, say
from bench.shapers import SHAPERS, Case, M
from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from netqos.rig.analysis import median
from netqos.rig.node import Rig
from netqos.rig.probes import Delays, start_echo
from netqos.rig.traffic import Datagrams, Traffic

_PODS = {"web": Level.L0, "api": Level.L1, "batch": Level.L2, "lookup": Level.L0}
_REQUESTS = 400
_PLAIN = "plain queue"


def latency_flood(options: Options) -> list[Figure]:
    """Measure the p99 under netqos, and behind a plain queue."""
    return [
        _figure(Case(total_bps=total_bps, pods=_PODS, direction=direction), options)
        for direction, total_bps in product(Direction, (200 * M, 600 * M))
    ]


def _figure(case: Case, options: Options) -> Figure:
    what = f"{case.direction.pod_word} {format_bandwidth(case.total_bps)}, UDP"
    say(f"latency-flood: {what}")
    runs = [_measure("netqosd", case) for _ in range(options.runs)]
    plain = _measure(_PLAIN, case)
    lost = sum(delays.lost for delays in runs)
    p50 = number(median([1000 * delays.percentile_s(50) for delays in runs]))
    return Figure(
        bench="latency-flood",
        what=f"{what}: p99",
        unit="ms",
        runs=tuple(1000 * delays.percentile_s(99) for delays in runs),
        target=at_most(0.5),
        baseline=(1000 * plain.percentile_s(99),),
        baseline_name=_PLAIN,
        note=f"p50 {p50} ms" + (f", {lost} lost" if lost else ""),
    )


def _measure(shaper: str, case: Case) -> Delays:
    """Run the probe. Each round trip crosses the loaded direction once and the idle one once."""
    with Rig(pods=tuple(_PODS)) as rig, SHAPERS[shaper](rig, case), Traffic(rig) as traffic:
        datagrams = Datagrams(rate_bps=2 * case.total_bps, segments=4)
        traffic.udp("batch", datagrams, towards_pod=case.direction is Direction.RX).start()
        time.sleep(1)
        return start_echo(rig.pod("lookup"), rig.wire.address, count=_REQUESTS).result()
