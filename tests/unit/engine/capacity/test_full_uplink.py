"""The ingress total while one of two uplinks of 45M is full, and the report of a line that loses nothing."""

from dataclasses import replace

import pytest

from netqos.engine.capacity import estimator, full_uplink
from netqos.engine.capacity.full_uplink import UplinkLoad
from netqos.engine.capacity.signals import PathPolicy, Window
from netqos.engine.capacity.state import PathState
from netqos.model.levels import PerLevel

M = 1_000_000
POLICY = PathPolicy(
    total_bps=90 * M, floor_bps=84 * M, guarantees_bps=PerLevel(36 * M, 27 * M, 27 * M), is_ingress=True
)
STARVED = (50, 0), (0.6, 0, 49.4)


def window(at_s, levels):
    return Window(
        at_s=at_s,
        span_s=0.5,
        rates_bps=PerLevel(*(round(rate_mbit * M) for rate_mbit in levels)),
        backlog_share=0,
    )


def totals(*rows):
    """Return the lowered total in Mbit/s after each row of (uplinks' rates, levels' rates)."""
    state, totals_mbit = None, []
    for number, (rates, levels) in enumerate(rows):
        loads = [
            UplinkLoad(name=f"up{n}", capacity_bps=45 * M, rate_bps=round(rate_mbit * M))
            for n, rate_mbit in enumerate(rates)
        ]
        state = full_uplink.step(state, loads, window(number / 2, levels), POLICY)
        totals_mbit.append(state and state.total_bps / M)
    return totals_mbit


@pytest.mark.parametrize(
    ("row", "expected"),
    [
        (STARVED, 45),
        (((10, 50), (0.6, 10, 49.4)), 55),
        (((50, 0), (0, 0, 50)), None),  # one level alone
        (((50, 30), (50, 0, 30)), None),  # every level has its guarantee
        (((40, 0), (0.6, 0, 39.4)), None),  # no uplink is full
        (((45, 45), (1, 0, 89)), None),  # the configured total binds
    ],
)
def test_the_total_is_lowered_only_for_a_deficit_behind_a_full_uplink(row, expected):
    assert totals(row) == [expected]


def test_the_total_follows_the_other_uplink_and_ignores_noise():
    rows = [
        ((43, 0.5), (30, 0, 13.5)),
        ((35, 10), (21, 10, 14)),
        ((45, 10), (28, 10, 17)),
        ((50, 2), (33, 2, 17)),
    ]
    assert totals(STARVED, *rows) == [45, 45, 55, 55, 47]


def test_the_total_is_restored_three_seconds_after_the_load():
    assert totals(STARVED, *[((5, 0), (5, 0, 0))] * 6) == [45] * 6 + [None]


def test_traffic_on_the_other_uplink_is_not_held_back_for_ever():
    assert totals(STARVED, *[((45, 19), (45, 0, 19))] * 60)[-2:] == [64, None]
    assert totals(STARVED, *[((45, 0), (31, 0, 14))] * 60)[-1] == 45


@pytest.mark.parametrize(
    ("levels", "sum_variance", "is_reported"),
    [
        ((73.4, 3.3, 3.3), 0.01, True),
        ((73.4, 3.3, 3.3), 1.0, False),  # independent senders that have little to send
        ((30, 25, 25), 0.01, False),
    ],
)
def test_a_line_without_losses_is_reported_if_the_levels_compete(levels, sum_variance, is_reported):
    state = PathState()
    for number in range(1, 14):
        stall = 1000 if number == 7 else 0
        noisy_window = replace(
            window(number / 2, levels), sum_variance=sum_variance + stall, level_variance=1.0 + stall
        )
        state, _ = estimator.step(state, noisy_window, POLICY)
    assert (state.shortfall and state.shortfall.plateau_bps) == (80 * M if is_reported else None)
