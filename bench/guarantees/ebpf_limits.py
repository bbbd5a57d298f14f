"""ebpf-limits: pod limits, counted at the receiver."""

from __future__ import annotations

import time
from contextlib import ExitStack
from itertools import product

from bench.harness.ebpf_node import M, Setting, best_mode, running_node
from bench.harness.figures import Figure, at_most, number
from bench.harness.greedy_pod import greedy_pod
from bench.harness.options import Options, congestions, say
from netqos.model.levels import Direction
from netqos.rig.analysis import Series, summarize
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import arriving
from netqos_ebpf.kernel.values import Mode

LIMITS_BPS = {"web": 10 * M, "api": 100 * M, "batch": 1000 * M}
TOTAL_BPS = 10_000 * M
_SETTLE_S = 1.0
_MEASURE_S = 8.0


def ebpf_limits(options: Options) -> list[Figure]:
    """Measure how far the mean of a greedy pod is from its limit. The three pods run at the same time."""
    setting = Setting(total_bps=TOTAL_BPS, limits_bps=LIMITS_BPS, ingress=best_mode())
    with running_node(setting, hop=False) as node:
        return limits(node.rig, setting, options)


def limits(rig: Rig, setting: Setting, options: Options) -> list[Figure]:
    figures = []
    for direction, congestion in product(Direction, congestions()):
        runs = [_measure(rig, direction, congestion) for _ in range(options.runs)]
        for name, limit_bps in LIMITS_BPS.items():
            rates = [summarize(series, name) for series in runs]
            what = f"{direction.pod_word} {setting.mode(direction).value}, {limit_bps // M}M, {congestion}"
            mean, worst, best = (
                number(100 * rate / limit_bps)
                for rate in (rates[0].mean_bps, rates[0].worst_bps, rates[0].best_bps)
            )
            say(f"{what}: mean {mean}")
            figures.append(
                Figure(
                    bench="ebpf-limits",
                    what=f"{what}: error of the mean",
                    unit="%",
                    runs=tuple(100 * abs(windows.mean_bps / limit_bps - 1) for windows in rates),
                    target=at_most(5 if setting.egress is Mode.POLICE else 2),
                    note=f"first run: mean {mean}%, seconds {worst} to {best}%",
                )
            )
    return figures


def _measure(rig: Rig, direction: Direction, congestion: str) -> Series:
    with ExitStack() as flows:
        for name in LIMITS_BPS:
            flows.enter_context(greedy_pod(rig, name, direction, congestion))
        time.sleep(_SETTLE_S)
        with Meter(rig.wire, {name: arriving(rig, name, direction) for name in LIMITS_BPS}) as meter:
            time.sleep(_MEASURE_S)
            return meter.stop()
