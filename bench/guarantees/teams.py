"""teams: a namespace with twenty batch pods beside one with two, in virtual time.

Every case runs the same script in L2. A light pod of the large namespace answers requests throughout.

    0 s   the large team starts
    3 s   the small team starts; the shares are measured from 8 to 11 s
    11 s  the small team stops; the large team is measured from 14 to 16 s, and the light pod until then
    16 s  one pod of the small team starts a stream of a quarter of the total; it is measured from 21 to 26 s
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from functools import partial
from itertools import product
from typing import NamedTuple

from bench.harness.figures import Figure, at_least
from bench.harness.options import Options
from bench.service.shapers import BACKENDS, ONE_TIN, STOCK, Setup, shaped
from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from netqos.testing.states import G, M
from testbed.namespaces import open_loop
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.rack_lines import Line, add_rack_line
from testbed.setups.team_node import Pod, jobs, meter, team, team_daemon
from testbed.vm.calls import in_virtual_time

LARGE, SMALL = team("large", 20), team("small", 2)
LIGHT, STREAM = "light", "stream"
PODS = {**LARGE, **SMALL, LIGHT: Pod("large"), STREAM: Pod("small")}

_STREAM_PART = 0.25


class Case(NamedTuple):
    """A link, a direction, a shaper, and for netqos the value of `policy.shareBy`."""

    total_bps: int
    direction: Direction
    shaper: str
    share_by: str = ""

    def __str__(self) -> str:
        sharing = f" by {self.share_by}" if self.share_by else ""
        return f"{format_bandwidth(self.total_bps)} {self.direction.pod_word}, {self.shaper}{sharing}"


class Result(NamedTuple):
    """Percentages of the total, except for the stream, whose percentage is of its own rate."""

    small_percent: float
    both_percent: float
    alone_percent: float
    stream_percent: float
    beside_stream_percent: float
    light_p99_ms: float
    light_p99_after_stop_ms: float


_WHAT = {
    "small_percent": ("the small team, 5 s after its start", "%", at_least(42.5)),
    "both_percent": ("both teams", "%", at_least(93)),
    "alone_percent": ("the large team, 3 s after the other has stopped", "%", at_least(93)),
    "stream_percent": ("the stream, of its own rate", "%", at_least(99)),
    "beside_stream_percent": ("the stream and the large team", "%", at_least(93)),
    "light_p99_ms": ("the light pod's p99", "ms", None),
    "light_p99_after_stop_ms": ("the light pod's p99 in the 5 s after the stop", "ms", None),
}


def teams(options: Options) -> list[Figure]:
    """Measure each case `--runs` times."""
    shapers = [(STOCK, ""), (ONE_TIN, ""), *product(BACKENDS, ("pod", "namespace"))]
    cases = options.chosen(
        Case(total_bps, direction, *shaper)
        for total_bps, direction, shaper in product((60 * M, G), Direction, shapers)
    )
    seeds = range(options.runs)
    results = iter(in_virtual_time([partial(measure, case, seed=seed) for case in cases for seed in seeds]))
    figures = []
    for case in cases:
        runs = [next(results) for _seed in seeds]
        figures += [
            Figure(
                bench="teams",
                what=f"{case}: {what}",
                unit=unit,
                runs=tuple(getattr(run, name) for run in runs),
                target=target if case.share_by == "namespace" else None,
            )
            for name, (what, unit, target) in _WHAT.items()
        ]
    return figures


def measure(case: Case, *, seed: int = 0) -> Result:
    """Run the script on a new node."""
    direction = case.direction
    datagrams = Datagrams(
        rate_bps=round(_STREAM_PART * case.total_bps), segments=1 + case.total_bps // (100 * M)
    )
    requests = open_loop.Demand(direction=direction, rate_bps=M // 5, sizes={open_loop.SMALL_BYTES: 1})
    with (
        _node(case) as rig,
        meter(rig, direction, udp=frozenset({STREAM})) as counting,
        Traffic(rig) as traffic,
        open_loop.serving(requests, [rig.pod(LIGHT)], rig.wire, seed=seed, seconds=16, warm_up_s=5) as light,
        jobs(rig, LARGE, direction),
    ):
        start_s = time.monotonic()
        time.sleep(3)
        with jobs(rig, SMALL, direction):
            time.sleep(8)
        time.sleep(5)
        traffic.udp(STREAM, datagrams, towards_pod=direction is Direction.RX).start()
        time.sleep(10.2)
        series = counting.series()
        light_delays = light.result().delays[open_loop.SMALL_BYTES]

    def percent(names: list[str], from_s: float, to_s: float) -> float:
        return (
            100
            * sum(series.rate_bps(name, start_s + from_s, start_s + to_s) for name in names)
            / case.total_bps
        )

    def light_p99_ms(from_s: float, to_s: float) -> float:
        return 1000 * light_delays.between(start_s + from_s, start_s + to_s).percentile_s(99)

    return Result(
        small_percent=percent([*SMALL], 8, 11),
        both_percent=percent([*PODS], 8, 11),
        alone_percent=percent([*PODS], 14, 16),
        stream_percent=percent([STREAM], 21, 26) / _STREAM_PART,
        beside_stream_percent=percent([*PODS], 21, 26),
        light_p99_ms=light_p99_ms(5, 11),
        light_p99_after_stop_ms=light_p99_ms(11, 16),
    )


@contextlib.contextmanager
def _node(case: Case) -> Iterator[Rig]:
    """Provide a node on a line 2% above its total, which has a queue of 40 ms."""
    total_bps = case.total_bps
    line = Line(
        kind="line", rate_bps=total_bps * 102 // 100, round_trip_us=1000, buffer_bytes=total_bps // 200
    )
    with Rig(tuple(PODS), network=network_for(total_bps)) as rig, contextlib.ExitStack() as stack:
        add_rack_line(rig, line)
        if case.share_by:
            policy = {"shareBy": case.share_by}
            stack.enter_context(
                team_daemon(rig, PODS, BACKENDS[case.shaper], total_bps=total_bps, policy=policy)
            )
        else:
            setup = Setup(total_bps=total_bps, levels=dict.fromkeys(PODS, Level.L2))
            stack.enter_context(shaped(rig, case.shaper, setup))
        time.sleep(2)
        yield rig
