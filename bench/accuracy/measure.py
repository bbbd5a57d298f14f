"""measure: the accuracy of `kubectl netqos measure`, and the highest rate of its generator.

The command's own programs run in a rig's namespaces, with the wire as both peers. Each case takes 30 s. In the cases
named `busy`, another pod runs eight downloads and eight uploads meanwhile. The policers and switch queues run in
virtual time, also with tc enforcing.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from bench.harness.figures import Figure, at_least, at_most, number
from bench.harness.options import Options, say
from bench.service.shapers import TC, UNSHAPED, Setup, shaped
from netqos.cli.kubectl.commands.measure.advice import MARGIN_PERCENT
from netqos.cli.kubectl.commands.measure.summary import format_size
from netqos.model.levels import Direction, Level
from netqos.testing.states import M
from testbed.namespaces.rack_lines import POLICED, RACK, Line
from testbed.setups.measure_steps import (
    LARGE_BUCKET,
    SLOW_POLICED,
    SMALL_QUEUE,
    Case,
    behind,
    measured,
    results_of,
    run_steps,
)
from testbed.vm.calls import in_virtual_time


class LossyCase(NamedTuple):
    """A line that drops packets rather than delaying them, and the node's shaper."""

    line: Line
    shaper: str = UNSHAPED

    def __str__(self) -> str:
        """Name the case for `--case`."""
        return f"{self.line}, {self.shaper}"


CASES: tuple[Case | LossyCase, ...] = (
    *(Case(rate * M, is_busy) for rate in (50, 200, 1000) for is_busy in (False, True)),
    Case(None),
    *(LossyCase(line, shaper) for line in (POLICED, SMALL_QUEUE) for shaper in (UNSHAPED, TC)),
    *map(LossyCase, (RACK, LARGE_BUCKET, SLOW_POLICED)),
)


def measure(options: Options) -> list[Figure]:
    """Measure the error and the large request's tail behind each line, and the rate without one."""
    figures = []
    for case in options.chosen(CASES):
        say(f"measure: {options.runs} times {case}")
        if isinstance(case, LossyCase):
            runs = list(in_virtual_time([partial(measure_lossy, case)] * options.runs))
        else:
            runs = [measured(case) for _ in range(options.runs)]
        for direction in Direction:
            what = f"{case}: {direction.pod_word}"
            results = [run[direction] for run in runs]
            if isinstance(case, Case):
                figures.append(_rate_figure(what, case.line_bps, results))
            elif case.shaper == UNSHAPED:
                figures.append(_rate_figure(what, case.line.rate_bps, results))
            figures.append(_tail_figure(what, results))
    return figures


def measure_lossy(case: LossyCase) -> dict[Direction, dict[str, Any]]:
    """Return the command's result for each direction. A shaper has the total that the command would suggest."""
    total_bps = case.line.rate_bps * MARGIN_PERCENT // 100
    setup = Setup(total_bps=total_bps, levels={"service": Level.L1, "load": Level.L2})
    with behind(case.line) as rig, shaped(rig, case.shaper, setup):
        return results_of(run_steps(rig))


def _tail_figure(what: str, results: Sequence[dict[str, Any]]) -> Figure:
    def times_ms(key: str, rank: str) -> tuple[float, ...]:
        return tuple(1000 * (result[key][rank] or math.nan) for result in results)

    return Figure(
        bench="measure",
        what=f"{what}, p95 of {format_size(results[0]['large_request_bytes'])}",
        unit="ms",
        runs=times_ms("large_request_loaded_s", "p95"),
        baseline=times_ms("large_request_idle_s", "p95"),
        baseline_name="idle",
        note=f"the small request's median is {number(max(times_ms('request_loaded_s', 'p50')))} ms",
    )


def _rate_figure(what: str, line_bps: int | None, results: Sequence[dict[str, Any]]) -> Figure:
    rates_bps = [result["carried_bps"] for result in results]
    return Figure(
        bench="measure",
        what=what,
        unit="% error" if line_bps else "Gbit/s",
        runs=tuple(100 * abs(bps / line_bps - 1) if line_bps else bps / 1e9 for bps in rates_bps),
        target=at_most(5) if line_bps else at_least(10),
        note=f"limited by {', '.join(result['limited_by'] for result in results)}",
    )
