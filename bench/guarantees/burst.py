"""burst: guarantees when a line falls from its burst rate to `node.baseline`, and the rate when it recovers.

The total is 1G and the baseline 100M, with a queue of 50 ms. L1 has one flow and L2 has eight. The cases named `fall`
take 25 s a run. Those named `recovery` take 90 s: they wait for a probe that fails, and restore the line
right after it, which is the worst moment.
"""

from __future__ import annotations

import math
import time
from itertools import product
from typing import NamedTuple

from bench.harness.figures import Figure, at_least, at_most
from bench.harness.options import Options, congestions, say
from netqos.engine.capacity.baseline import PROBE_EVERY_S
from netqos.model.levels import Direction
from netqos.rig.daemon import Daemon, running
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.hop_line import add_line
from testbed.setups.bottleneck import NETWORK
from testbed.setups.burstable_line import GUARANTEE, PODS, applied_bps, competing, document, set_line
from testbed.waiting import eventually

_TOTAL_BPS = 1000 * M
_BASELINE_BPS = 100 * M
_FALL_S = 18.0
_STEP_S = 0.25
_FIGURES = (
    ("each level at 95% of its scaled guarantee, after the fall", "s", at_most(10)),
    ("L1 at the baseline", "Mbit/s", at_least(0.95 * GUARANTEE * _BASELINE_BPS / M)),
    ("a failed probe: time with a level under 95% of its guarantee", "s", None),
    ("a failed probe: worst second of a level", "% of its guarantee", None),
    ("90% of the full total, after the recovery", "s", at_most(120)),
)


class _Case(NamedTuple):
    phase: str
    direction: Direction
    congestion: str

    def __str__(self) -> str:
        return f"{self.phase}, {self.congestion}, {self.direction.pod_word}"


def burst(options: Options) -> list[Figure]:
    """Measure the times to follow a fall and a recovery, and the cost of a probe."""
    figures = []
    for case in options.chosen(map(_Case._make, product(("fall", "recovery"), Direction, congestions()))):
        say(f"burst: {options.runs} times {case}")
        columns = zip(*(_run(case) for _ in range(options.runs)), strict=True)
        figures += [
            Figure(bench="burst", what=f"{case}: {what}", unit=unit, runs=runs, target=target)
            for (what, unit, target), runs in zip(_FIGURES, columns, strict=False)
        ]
    return figures


def _run(case: _Case) -> tuple[float, ...]:
    with Rig(pods=tuple(PODS), network=NETWORK) as rig:
        add_line(rig, 2 * _TOTAL_BPS)
        config = document(rig, total_bps=_TOTAL_BPS, baseline_bps=_BASELINE_BPS)
        with running(rig, config) as daemon, competing(rig, case.direction, case.congestion) as meter:
            time.sleep(2)
            set_line(rig, case.direction, _BASELINE_BPS)
            shares = _worst_shares(meter, daemon, case.direction, _FALL_S)
            missed = [index + 1 for index, share in enumerate(shares) if share < 0.95]
            settled_s = math.inf if shares[-1] < 0.95 else max(missed, default=0) * _STEP_S
            fall = settled_s, _recent_bps(meter, "api") / M
            return fall if case.phase == "fall" else (*fall, *_recover(rig, daemon, meter, case.direction))


def _recover(rig: Rig, daemon: Daemon, meter: Meter, direction: Direction) -> tuple[float, float, float]:
    eventually(lambda: applied_bps(daemon, direction) == _TOTAL_BPS, PROBE_EVERY_S)
    shares = _worst_shares(meter, daemon, direction, 6)
    set_line(rig, direction, 2 * _TOTAL_BPS)
    start_s = time.monotonic()
    is_back = eventually(
        lambda: sum(_recent_bps(meter, name) for name in PODS) >= 0.9 * _TOTAL_BPS, 130, pause_s=1
    )
    back_s = time.monotonic() - start_s if is_back else math.inf
    return _STEP_S * sum(share < 0.95 for share in shares), 100 * min(shares), back_s


def _worst_shares(meter: Meter, daemon: Daemon, direction: Direction, duration_s: float) -> list[float]:
    """Wait, and return the worse level's share of its scaled guarantee, for each sliding second."""
    start_s = time.monotonic()
    time.sleep(duration_s + _STEP_S)
    series = meter.series()
    total_bps = min(_BASELINE_BPS, applied_bps(daemon, direction))
    rates = (series.bins(name, start_s, start_s + duration_s, width_s=1.0, step_s=_STEP_S) for name in PODS)
    return [min(second) / (GUARANTEE * total_bps) for second in zip(*rates, strict=True)]


def _recent_bps(meter: Meter, name: str) -> float:
    end_s = time.monotonic() - _STEP_S
    return meter.series().bins(name, end_s - 2.1, end_s, width_s=2.0)[0]
