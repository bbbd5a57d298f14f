"""Build the windows that the estimator reads."""

from __future__ import annotations

from netqos.engine.capacity.signals import WINDOW_S, Losses, Window
from netqos.model.levels import PerLevel

M = 1_000_000
Triple = tuple[float, float, float]
Counts = tuple[int, int, int]
Row = tuple[Triple, float, Counts | None, Counts | None]


def window(row: Row, at_s: float) -> Window:
    rates, backlog_share, reports, packets = row
    losses = None
    if reports is not None and packets is not None:
        losing = sum(count > 0 for count in reports)
        losses = Losses(reports=PerLevel(*reports), packets=PerLevel(*packets), workloads=losing)
    rates_bps = PerLevel(*(round(rate * M) for rate in rates))
    return Window(at_s=at_s, span_s=WINDOW_S, rates_bps=rates_bps, backlog_share=backlog_share, losses=losses)
