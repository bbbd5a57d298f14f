"""measure: the accuracy of `kubectl netqos measure`, and the highest rate of its generator.

The command's own programs run in a rig's namespaces, with the wire as both peers. Each case takes 30 s. In the cases
named `busy`, another pod runs eight downloads and eight uploads meanwhile.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from bench.harness.figures import Figure, at_least, at_most
from bench.harness.options import Options, say
from netqos.model.levels import Direction
from testbed.setups.daemon import M
from testbed.setups.measure_steps import Case, measured

CASES = (*(Case(rate * M, is_busy) for rate in (50, 200, 1000) for is_busy in (False, True)), Case(None))


def measure(options: Options) -> list[Figure]:
    """Measure the error behind each line, and the rate without one."""
    figures = []
    for case in options.chosen(CASES):
        say(f"measure: {options.runs} times {case}")
        runs = [measured(case) for _ in range(options.runs)]
        figures += [_figure(case, direction, [run[direction] for run in runs]) for direction in Direction]
    return figures


def _figure(case: Case, direction: Direction, results: Sequence[dict[str, Any]]) -> Figure:
    rates_bps = [result["carried_bps"] for result in results]
    line_bps = case.line_bps
    return Figure(
        bench="measure",
        what=f"{case}: {direction.pod_word}",
        unit="% error" if line_bps else "Gbit/s",
        runs=tuple(100 * abs(bps / line_bps - 1) if line_bps else bps / 1e9 for bps in rates_bps),
        target=at_most(5) if line_bps else at_least(10),
        note=f"limited by {', '.join(result['limited_by'] for result in results)}",
    )
