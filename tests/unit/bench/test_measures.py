from __future__ import annotations

import math

import pytest

from bench.compare.measures import evaluate
from bench.compare.rows import LEVEL_MEASURES
from bench.compare.session import Cost
from netqos.model.levels import Direction, Level
from tests.unit.bench.runs import MARKS, POLICY, TOTALS, recording, share_of, steady

DIRECTIONS, LEVELS = ("tx", "rx"), ("L0", "L1", "L2")
ALL_COSTS = Cost(cpu_percent=2.0, resident_mib=51.0, late_p99_ms=0.3, writes_a_second=7.0)


def test_ideal_run_meets_every_guarantee_immediately() -> None:
    figures = evaluate(recording(cost=ALL_COSTS), POLICY)
    assert {key: round(value, 6) for key, value in figures.items() if math.isfinite(value)} == {
        **{f"{direction}.onset.{level}": 0 for direction in DIRECTIONS for level in LEVELS},
        **{f"{direction}.release.{level}": 0 for direction in DIRECTIONS for level in LEVELS},
        **{f"{direction}.settled": 0 for direction in DIRECTIONS},
        **{f"{direction}.guarantee.{what}": 100 for direction in DIRECTIONS for what in ("worst", "mean")},
        **{f"{direction}.{what}": 100 for direction in DIRECTIONS for what in ("used", "total.best")},
        **{f"{direction}.ceiling.{what}": 100 for direction in DIRECTIONS for what in ("best", "mean")},
        "rx.node": 125,
        "tx.short.p50": 4,
        "tx.short.p99": 50,
        "rx.short.p50": 3,
        "request.p50": 1,
        "request.p99": 20,
        "request.p99.9": 20,
        "agent.cpu": 2,
        "agent.rss": 51,
        "agent.late": 0.3,
        "agent.writes": 7,
    }
    assert figures["rx.short.p99"] == math.inf
    assert set(figures) == {measure.key for measure in LEVEL_MEASURES}


def test_agent_costs_are_absent_without_an_agent() -> None:
    figures = evaluate(recording(), POLICY)
    assert {measure.key for measure in LEVEL_MEASURES} - set(figures) == {
        "agent.cpu",
        "agent.rss",
        "agent.late",
    }
    assert figures["agent.writes"] == 0


def late_by(seconds: float, direction: Direction, level: Level, at_s: float) -> float:
    """Delay one direction's reaction at the start of each phase."""
    mark = next((mark for mark in reversed(MARKS) if mark.start_s <= at_s), None)
    if direction is not Direction.RX or mark is None or at_s >= mark.start_s + seconds:
        return steady(direction, level, at_s)
    before = steady(direction, level, mark.start_s - 0.01)
    if level is mark.level:
        return 0 if mark.kind == "gone" else 0.5 * share_of(None, direction)[level]
    return before


def test_delay_affects_only_its_direction() -> None:
    figures = evaluate(recording(lambda direction, level, at_s: late_by(0.4, direction, level, at_s)), POLICY)
    onsets = {
        key: round(value)
        for key, value in figures.items()
        if "onset" in key or "release" in key or "settled" in key
    }
    tx = {key: value for key, value in onsets.items() if key.startswith("tx")}
    assert set(tx.values()) == {0}
    assert onsets["rx.settled"] == 400
    assert (onsets["rx.release.L0"], onsets["rx.release.L1"]) == (400, 400)
    assert onsets["rx.onset.L0"] == 400


def test_never_settling_is_infinite() -> None:
    def naive(direction: Direction, level: Level, at_s: float) -> float:
        """L0 never gets more than half of its share."""
        return steady(direction, level, at_s) * (0.5 if level is Level.L0 else 1)

    figures = evaluate(recording(naive), POLICY)
    assert figures["tx.onset.L1"] == math.inf
    assert figures["tx.release.L1"] == math.inf
    assert figures["tx.guarantee.worst"] == pytest.approx(50)
    assert figures["rx.used"] == pytest.approx(75)
    assert figures["tx.settled"] == pytest.approx(0)


def test_a_level_above_its_ceiling_shows() -> None:
    def greedy(direction: Direction, level: Level, at_s: float) -> float:
        return (
            TOTALS[direction]
            if (direction, level) == (Direction.TX, Level.L2) and at_s < 101.0
            else steady(direction, level, at_s)
        )

    figures = evaluate(recording(greedy), POLICY)
    assert figures["tx.ceiling.best"] == pytest.approx(100 / 0.7)
    assert figures["rx.ceiling.best"] == pytest.approx(100)
