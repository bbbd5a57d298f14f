"""Draw the claims on each node and rack against its capacity."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import matplotlib as mpl
from matplotlib.figure import Figure
from matplotlib.patches import Patch

from tools.cluster_demo.racks import Placement

_CAPACITY = "#dde2e8"
_WITHIN = "#2f6fb0"
_OVER = "#d1495b"


def draw(placements: Sequence[Placement], path: Path) -> None:
    """Write one panel for each placement, as SVG or PNG by the suffix."""
    figure = Figure(figsize=(10.5, 4.2), layout="constrained")
    panels = figure.subplots(1, len(placements), sharex=True, sharey=True)
    for axes, placement in zip(panels, placements, strict=True):
        _draw_panel(axes, placement)
    widest = max(
        max(sum(claims), capacity) for placement in placements for _, claims, capacity in placement.rows()
    )
    panels[0].set_xlim(0, widest * 1.27)
    panels[0].invert_yaxis()
    legend = {"capacity": _CAPACITY, "one pod's claim": _WITHIN, "claims over capacity": _OVER}
    handles = [Patch(color=colour, label=label) for label, colour in legend.items()]
    figure.legend(handles=handles, loc="outside lower center", ncols=len(handles), frameon=False)
    with mpl.rc_context({"svg.fonttype": "none", "svg.hashsalt": "netqos"}):
        figure.savefig(path, metadata={"Date": None} if path.suffix == ".svg" else None)


def _draw_panel(axes, placement: Placement) -> None:
    rows = placement.rows()
    positions = []
    position = 0.0
    for label, claims, capacity in rows:
        position += 1.5 if label.startswith("rack") else 1
        positions.append(position)
        colour = _OVER if sum(claims) > capacity else _WITHIN
        left = 0
        axes.barh(position, capacity, height=0.86, color=_CAPACITY)
        for claim in sorted(claims, reverse=True):
            axes.barh(position, claim, left=left, height=0.56, color=colour, edgecolor="white", linewidth=0.6)
            left += claim
        axes.text(max(left, capacity) + 40, position, f"{left} of {capacity}", va="center", size=9)
    axes.set_yticks(positions, [label for label, *_ in rows])
    for tick in axes.get_yticklabels():
        tick.set_fontweight("bold" if tick.get_text().startswith("rack") else "normal")
    axes.set_title(f"{placement.title}\n{placement.summary()}", loc="left", size=10)
    axes.set_xlabel("egress, Mbit/s")
    axes.tick_params(axis="y", length=0)
    axes.spines[["top", "right", "left"]].set_visible(False)
