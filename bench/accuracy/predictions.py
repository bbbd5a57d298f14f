"""predictions: compare `netqosctl simulate` with the real daemon and kernel in thirty scenarios."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from netqos.model.levels import Level
from netqos.testing.states import M
from testbed.setups.simulated_cases import CASES, Case
from testbed.setups.simulated_traffic import played, pods_of, predicted_bps

WARM_S = 1.2
MEASURE_S = 1.8
MIN_DENOMINATOR = 0.05
"""The smallest denominator for a relative error, as a fraction of the total."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Compared:
    """One scenario: bits per second by level, predicted and measured."""

    case: Case
    total_bps: int
    predicted: Mapping[Level, float]
    measured: Mapping[Level, float]

    @property
    def off(self) -> float:
        """The largest error of any level, relative to its prediction."""
        return max(
            abs(self.measured[level] - expected) / max(expected, MIN_DENOMINATOR * self.total_bps)
            for level, expected in self.predicted.items()
        )

    def __str__(self) -> str:
        return ", ".join(
            f"{level.name} {self.measured[level] / M:.1f} of {expected / M:.1f}"
            for level, expected in self.predicted.items()
        )


def predictions(options: Options) -> list[Figure]:
    """Report each scenario's largest prediction error."""
    figures = []
    for case in CASES:
        say(f"predictions: {case.name}")
        comparisons = [compared(case) for _ in range(options.runs)]
        figures.append(
            Figure(
                bench="predictions",
                what=f"{case.way.pod_word}, {case.name.removeprefix('ingress: ')}: largest error",
                unit="%",
                runs=tuple(100 * comparison.off for comparison in comparisons),
                target=at_most(5),
                note=f"Mbit/s: {comparisons[-1]}",
            )
        )
    return figures


def compared(case: Case) -> Compared:
    """Predict one scenario, then run and measure it."""
    total_bps, predicted = predicted_bps(case)
    with played(case) as meter:
        time.sleep(WARM_S + MEASURE_S)
        series = meter.stop()
    end_s = series.at_s[-1]
    measured = {
        level: sum(series.rate_bps(name, end_s - MEASURE_S, end_s) for name in pods_of(case, level))
        for level in predicted
    }
    return Compared(case=case, total_bps=total_bps, predicted=predicted, measured=measured)
