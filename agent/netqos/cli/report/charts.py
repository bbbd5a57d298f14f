"""Draw a timeline as SVG with matplotlib. No user's text goes into a chart: the page prints the titles."""

from __future__ import annotations

import io
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

import matplotlib as mpl
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch
from matplotlib.ticker import FuncFormatter, MaxNLocator, MultipleLocator

from netqos.cli.report.model import Timeline
from netqos.model.levels import Level
from netqos.status.rates.means import Mean

COLORS = {Level.L0: "#0072b2", Level.L1: "#009e73", Level.L2: "#d55e00"}
"""Okabe and Ito's colours, which remain distinct with colour blindness."""

INK = "#1f2933"
GREY = "#7b8794"
CONTENTION = "#fbe3a6"
UNENFORCED = "#f8c9c9"
CLOCK_STEPS_S = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400)
MAX_TICKS = 10

Stretches = Sequence[Sequence[Mean]]


def as_svg(figure: Figure) -> str:
    """Render a figure. Equal figures give equal text."""
    text = io.StringIO()
    with mpl.rc_context({"svg.hashsalt": "netqos"}):
        figure.savefig(text, format="svg", metadata={"Date": None, "Creator": None})
    return text.getvalue()


def style(axes: Axes, label: str, top: float) -> None:
    """Give a panel its label, its range and a light grid."""
    axes.set_ylabel(label)
    axes.set_ylim(0, top)
    axes.yaxis.set_major_locator(MaxNLocator(5, steps=[1, 2, 2.5, 5, 10]))
    axes.grid(color="#e4e7eb", linewidth=0.6)
    axes.set_axisbelow(True)
    axes.spines[["top", "right"]].set_visible(False)


def draw(timeline: Timeline, *, is_simulated: bool) -> str:
    """Draw the load with its contention, and below it each level's rate between its guarantee and ceiling."""
    stretches = list(timeline.stretches())
    means = [mean for stretch in stretches for mean in stretch]
    top_bps = max(1, *(max(mean.room_bps, sum(mean.rates_bps), *mean.ceilings_bps) for mean in means))
    scale, unit = (1e9, "Gbit/s") if top_bps >= 2e9 else (1e6, "Mbit/s")
    contended = _periods(stretches, lambda mean: mean.contention >= 0.5)
    unenforced = _periods(stretches, lambda mean: mean.unenforced > 0)
    figure = Figure(figsize=(10.5, 6.2), layout="constrained")
    load, *panels = figure.subplots(1 + len(Level), sharex=True, squeeze=False)[:, 0]

    def plot(
        axes: Axes, value: Callable[[Mean], int], color: str, width: float, *, dashes: str = "-"
    ) -> None:
        for stretch in stretches:
            edges = [stretch[0].at_s - stretch[0].window_s, *(mean.at_s for mean in stretch)]
            values = [value(mean) / scale for mean in stretch]
            axes.stairs(values, edges, baseline=None, color=color, linestyle=dashes, linewidth=width)

    def plot_level(axes: Axes, level: Level) -> None:
        style(axes, f"{level.name}\n{unit}", 1.1 * top_bps / scale)
        axes.broken_barh(unenforced, (0, 1.1 * top_bps / scale), color=UNENFORCED, linewidth=0)
        plot(axes, lambda mean: mean.ceilings_bps[level], GREY, 0.9)
        plot(axes, lambda mean: mean.rates_bps[level], COLORS[level], 1.8)
        plot(axes, lambda mean: mean.guarantees_bps[level], INK, 0.9, dashes="--")

    style(load, f"all levels\n{unit}", 1.1 * top_bps / scale)
    load.broken_barh(contended, (0, 1.1 * top_bps / scale), color=CONTENTION, linewidth=0)
    plot(load, lambda mean: mean.room_bps, GREY, 0.9)
    plot(load, lambda mean: sum(mean.rates_bps), INK, 1.8)
    for level, axes in zip(Level, panels, strict=True):
        plot_level(axes, level)
    _time_axis(panels[-1], means, is_simulated=is_simulated)
    handles = [
        Line2D([], [], color=INK, linewidth=1.8, label="rate"),
        Line2D([], [], color=INK, linewidth=0.9, linestyle="--", label="guarantee"),
        Line2D([], [], color=GREY, linewidth=0.9, label="ceiling, or available capacity"),
        Patch(color=CONTENTION, label="contention"),
        *([Patch(color=UNENFORCED, label="not enforced")] if unenforced else []),
    ]
    figure.legend(handles=handles, loc="outside upper right", ncols=len(handles), frameon=False)
    return as_svg(figure)


def _periods(stretches: Stretches, holds: Callable[[Mean], bool]) -> list[tuple[float, float]]:
    """Return the start and length of each period in which a condition holds."""
    periods: list[tuple[float, float]] = []
    for stretch in stretches:
        is_open = False
        for mean in stretch:
            if holds(mean):
                start_s = periods.pop()[0] if is_open else mean.at_s - mean.window_s
                periods.append((start_s, mean.at_s - start_s))
            is_open = holds(mean)
    return periods


def _time_axis(axes: Axes, means: Sequence[Mean], *, is_simulated: bool) -> None:
    start_s = min(mean.at_s - mean.window_s for mean in means)
    end_s = max(mean.at_s for mean in means)
    axes.set_xlim(start_s, max(end_s, start_s + 1))
    if is_simulated:
        axes.set_xlabel("seconds")
        return
    step_s = next(
        (candidate_s for candidate_s in CLOCK_STEPS_S if (end_s - start_s) / candidate_s <= MAX_TICKS), None
    )
    form = "%m-%d %H:%M" if step_s is None else "%H:%M:%S" if step_s < 60 else "%H:%M"
    axes.xaxis.set_major_locator(MaxNLocator(6) if step_s is None else MultipleLocator(step_s))
    axes.xaxis.set_major_formatter(
        FuncFormatter(lambda at_s, _: datetime.fromtimestamp(max(0, min(at_s, end_s)), UTC).strftime(form))
    )
    axes.set_xlabel("time (UTC)")
