from __future__ import annotations

import pytest

from bench.harness.timing import arrived_s, departed_s, held_after_s, longest_gap_s, steady_after_s
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import Series
from tests.unit.bench.runs import MARKS, series, steady

BACK, GONE = ((mark.start_s, mark.end_s) for mark in MARKS[2:4])


def test_arrivals_and_departures_are_between_readings() -> None:
    def late(direction: Direction, level: Level, at_s: float) -> float:
        return 0 if level is Level.L0 and at_s < 108.2 else steady(direction, level, at_s)

    def lingering(direction: Direction, level: Level, at_s: float) -> float:
        return 10_000_000 if level is Level.L1 and 109.0 <= at_s < 109.3 else steady(direction, level, at_s)

    assert arrived_s(series(late), "tx L0", *BACK) == pytest.approx(108.2)
    assert arrived_s(series(lambda *_: 0), "tx L0", *BACK) == BACK[0]
    assert departed_s(series(lingering), "rx L1", *GONE) == pytest.approx(109.25)
    assert departed_s(series(lambda *_: 1e7), "rx L1", *GONE) == pytest.approx(109.95)


def test_rate_that_drops_again_is_not_held() -> None:
    def dip(direction: Direction, level: Level, at_s: float) -> float:
        return 100.0 * (0 if 104.0 <= at_s < 104.05 else 1)

    dipping_series = series(dip)
    names = ["tx L0", "tx L1"]
    assert held_after_s(dipping_series, names, least_bps=190.0, start_s=103.0, end_s=106.0) == pytest.approx(
        1.05
    )
    assert held_after_s(dipping_series, names, least_bps=190.0, start_s=104.5, end_s=106.0) == 0
    assert held_after_s(dipping_series, names, least_bps=210.0, start_s=103.0, end_s=106.0) is None


def test_restart_does_not_delay_the_departure() -> None:
    def back_at_once(direction: Direction, level: Level, at_s: float) -> float:
        return 0 if level is Level.L1 and GONE[0] <= at_s < GONE[1] else 1e8

    late = (GONE[0], GONE[1] + 0.04)
    assert departed_s(series(back_at_once), "rx L1", *late) == GONE[0]


def test_steady_needs_nine_tenths_of_bins_in_range() -> None:
    def wavering(direction: Direction, level: Level, at_s: float) -> float:
        is_out = at_s < 102.0 or 102.5 <= at_s < 102.7 or 104.0 <= at_s < 104.05 or at_s >= 106
        return 150.0 if is_out else 105.0

    expected = {"tx L0": 100.0, "rx L2": 100.0}
    delays_s = [
        steady_after_s(series(wavering), expected, start_s=101.0, end_s=107.0, for_s=for_s)
        for for_s in (0.3, 1.0, 2.0, 4.5)
    ]
    # One bad 50 ms step affects two of the 19 bins in a second; 200 ms affect five.
    assert delays_s == [pytest.approx(1.0), pytest.approx(1.7), pytest.approx(1.7), None]


def test_the_longest_gap_between_readings() -> None:
    assert longest_gap_s(Series(at_s=(1.0, 1.5, 3.0, 3.1), counts={})) == 1.5
    assert longest_gap_s(Series(at_s=(1.0,), counts={})) == 0
