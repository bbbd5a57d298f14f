"""`./dev bench picture FILE`: draw static HTB and netqos behind a link that is 3% slower than configured.

This is the ingress case of the `bottleneck` benchmark, run once for each enforcer. It takes a little over a minute.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from bench.harness.options import print_result, say
from bench.harness.outputs import draw_to_file
from netqos.model.desired import Band
from netqos.model.levels import Direction, PerLevel
from netqos.rig.daemon import running
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.static_shapers import install_static
from testbed.setups.bottleneck import FLOWS, GUARANTEES, NETWORK, PODS, TOTAL_BPS, Path, contended, document

PATH = Path(direction=Direction.RX, share=0.97)
SECONDS = 30
SUMMARY_S = 10

Rates = Mapping[str, Sequence[float]]
"""Each pod's bits per second, one value a second."""


def main(argv: Sequence[str]) -> int:
    """Measure, print the final rates and write the picture."""
    return draw_to_file(argv, command="picture", description=__doc__, picture=_picture)


def _picture() -> str:
    measured = {name: _measure(name) for name in ("static HTB", "netqos")}
    for name, rates in measured.items():
        print_result(f"{name}: {summary(rates)}")
    return draw(measured)


def _measure(name: str) -> Rates:
    say(f"picture: {name}")
    with Rig(pods=tuple(PODS), network=NETWORK) as rig, ExitStack() as stack:
        if name == "netqos":
            stack.enter_context(running(rig, document(rig, auto=False)))
        else:
            bands = PerLevel(*GUARANTEES.values()).map(
                lambda share: Band(guarantee_bps=round(share * TOTAL_BPS), ceiling_bps=TOTAL_BPS)
            )
            install_static(rig, PODS, total_bps=TOTAL_BPS, bands=bands, direction=PATH.direction)
        meter = stack.enter_context(contended(rig, PATH, "cubic"))
        start_s = time.monotonic()
        time.sleep(SECONDS + 0.3)
        series = meter.series()
    return {pod: series.bins(pod, start_s, start_s + SECONDS, width_s=1.0) for pod in PODS}


def summary(rates: Rates) -> str:
    """Describe the least served level in the last seconds."""
    shares = {pod: sum(rates[pod][-SUMMARY_S:]) / SUMMARY_S / (GUARANTEES[pod] * TOTAL_BPS) for pod in PODS}
    worst = min(shares, key=shares.__getitem__)
    return f"least served: {PODS[worst].name}, {shares[worst]:.0%} of its guarantee in the last {SUMMARY_S} s"


def draw(measured: Mapping[str, Rates]) -> str:
    """Draw one panel for each enforcer."""
    from matplotlib.figure import Figure  # noqa: PLC0415 - other benchmarks do without it

    from netqos.cli.report.charts import COLORS, GREY, as_svg, style  # noqa: PLC0415 - as above

    figure = Figure(figsize=(10, 3.9), layout="constrained")
    figure.suptitle(
        f"Ingress is configured as {TOTAL_BPS // M} Mbit/s, but the link delivers {PATH.carries_bps // M}"
    )
    panels = figure.subplots(1, len(measured))
    for axes, (name, rates) in zip(panels, measured.items(), strict=True):
        style(axes, "Mbit/s at the receiver, 1 s means", 1.02 * TOTAL_BPS / M)
        axes.set_title(f"{name}\n{summary(rates)}", fontsize=10)
        axes.set(xlabel="seconds", xlim=(0, SECONDS))
        for pod, level in PODS.items():
            label = f"{level.name}, {FLOWS[pod]} TCP flow{'s' if FLOWS[pod] > 1 else ''}"
            times = [second + 0.5 for second in range(len(rates[pod]))]
            axes.plot(times, [bps / M for bps in rates[pod]], color=COLORS[level], linewidth=2, label=label)
            axes.axhline(GUARANTEES[pod] * TOTAL_BPS / M, color=COLORS[level], linestyle="--", linewidth=0.9)
        axes.plot([], [], color=GREY, linestyle="--", linewidth=0.9, label="guarantee")
    figure.legend(*panels[0].get_legend_handles_labels(), loc="outside lower center", ncols=4, frameon=False)
    return as_svg(figure)
