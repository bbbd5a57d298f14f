"""Which courses of a link's rate count as steady, and for how long."""

import pytest

from netqos.engine.sustained import Interval
from netqos.engine.usage.steady_rate import SteadyRate, step

M = 10**6


def after(rates, state=None, *, is_explained=False, reached=0, baseline=None):
    state = state or SteadyRate()
    for rate in rates:
        state = step(
            state,
            Interval(1, round(rate * M)),
            is_explained=is_explained,
            reached_bps=reached * M,
            baseline_bps=baseline and baseline * M,
        )
    return state


@pytest.mark.parametrize(
    ("rates", "expected"),
    [
        ([0] * 20 + [60] * 6, 60 * M),
        ([0] * 20 + [60] * 5, None),
        ([60, 59, 20, 61, 60, 95, 60, 60], 60 * M),
        ([30, 60, 45, 70, 20, 55, 40, 65] * 5, None),
        ([5] * 30, None),
        ([60] * 10 + [0] * 290, 60 * M),
        ([60] * 10 + [0] * 310, None),
    ],
    ids=["steady", "brief", "with a stall", "varying", "below every total", "lately", "long ago"],
)
def test_a_rate_is_steady_after_six_seconds_and_is_kept_for_five_minutes(rates, expected):
    assert after(rates).bps == expected


def test_a_rate_that_the_total_or_a_limit_explains_does_not_count():
    assert after([60] * 20, is_explained=True).bps is None


def test_a_link_that_was_faster_is_no_bottleneck_unless_it_is_at_its_baseline():
    assert after([60] * 20, reached=62).bps == 60 * M
    assert after([60] * 20, reached=95).bps is None
    assert after([60] * 20, reached=95, baseline=62).bps == 60 * M


def test_a_faster_transfer_clears_an_earlier_rate():
    assert after([95], after([60] * 20), is_explained=True, reached=95).bps is None
