"""Combining ticks into windows, and windows into signals."""

from __future__ import annotations

from netqos.engine.capacity.signals import Losses, Tick, Window, make_window, summarize
from netqos.model.levels import PerLevel


def tick(
    l0: int, l1: int, l2: int, *, elapsed_s: float = 0.05, has_backlog: bool = False, beside: int = 0
) -> Tick:
    return Tick(
        elapsed_s=elapsed_s, rates_bps=PerLevel(l0, l1, l2), has_backlog=has_backlog, beside_bps=beside
    )


def test_ticks_are_weighted_by_their_duration() -> None:
    result = make_window(
        [tick(100, 10, 1, elapsed_s=0.3, has_backlog=True), tick(500, 50, 5, elapsed_s=0.1)], 7.0
    )
    assert result is not None
    assert (result.at_s, result.rates_bps, result.losses) == (7.0, PerLevel(200, 20, 2), None)
    assert (round(result.span_s, 9), round(result.backlog_share, 9)) == (0.4, 0.75)


def test_no_ticks_give_no_window() -> None:
    assert make_window([], 7.0) is None


def test_host_traffic_counts_towards_the_total_rate() -> None:
    result = make_window([tick(100, 10, 1, beside=50), tick(100, 10, 1, beside=150)], 7.0)
    assert result is not None
    assert result.sum_bps == 211


def test_the_few_ticks_of_a_settled_loop_show_no_competition() -> None:
    window = make_window([tick(100, 0, 300), tick(300, 0, 100)], 1.0)
    assert summarize([window]).median_variance_ratio == 1.0


def test_competing_levels_have_a_low_variance_ratio() -> None:
    trading = make_window([tick(100, 0, 300), tick(300, 0, 100), tick(200, 0, 200)] * 2, 1.0)
    correlated = make_window([tick(100, 0, 100), tick(300, 0, 300), tick(200, 0, 200)] * 2, 1.0)
    assert trading is not None
    assert correlated is not None
    assert (summarize([trading]).variance_ratio, summarize([correlated]).variance_ratio) == (0.0, 2.0)


def window(total: int, losses: Losses | None = None) -> Window:
    rates = PerLevel(total // 2, total // 4, total // 4)
    return Window(at_s=1.0, span_s=0.5, rates_bps=rates, backlog_share=0.0, losses=losses)


def test_losses_are_summed_over_the_windows_that_counted_them() -> None:
    counted = Losses(reports=PerLevel(1, 0, 3), packets=PerLevel(100, 0, 300), workloads=2)
    more = Losses(reports=PerLevel(0, 0, 4), packets=PerLevel(100, 100, 200), workloads=1)
    result = summarize([window(400), window(400, counted), window(400, more)])
    assert (result.loss_share, result.losing_workloads) == (0.01, 2)
    assert result.level_losses == PerLevel(0.005, 0.0, 0.014)
    assert summarize([window(400)]).loss_share == 0.0
