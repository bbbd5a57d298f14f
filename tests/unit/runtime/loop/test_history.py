"""Tick statistics and the decision history stay within their bounds."""

from __future__ import annotations

from dataclasses import replace

from netqos.engine.control.reasons import DecisionContext, derive_reasons
from netqos.model.ids import IfName
from netqos.model.traffic import Unit
from netqos.runtime.loop.history import MAX_DECISIONS, MAX_TICKS, MAX_UNITS, DecisionHistory, TickStatistics
from netqos.status.view import TickStats
from tests.unit.status.sample import QUIET, RX_CONTEXT, TX_CONTEXT, UNIT


def at(ground: DecisionContext, at_s: float, **changes: object) -> DecisionContext:
    decision = replace(ground.decision, at_s=at_s, elapsed_s=0.05, **changes)  # type: ignore[arg-type]
    return DecisionContext(decision, ground.policy, ground.state)


def test_statistics_start_at_zero() -> None:
    assert (TickStatistics().ticks, TickStatistics().figures()) == (0, TickStats())


def test_statistics_drop_the_oldest_tick_but_count_all() -> None:
    statistics = TickStatistics()
    statistics.add(late_s=9.0, took_s=9.0)
    for number in range(MAX_TICKS):
        statistics.add(late_s=number / MAX_TICKS, took_s=0.001)
    figures = statistics.figures()
    assert statistics.ticks == MAX_TICKS + 1
    assert figures.late_max_s < 1.0
    assert 0.98 < figures.late_p99_s < 1.0
    assert figures.took_p99_s == 0.001


def test_history_keeps_changes_and_one_decision_a_second_with_their_reasons() -> None:
    history = DecisionHistory()
    ticks = [at(QUIET, number * 0.05) for number in range(41)]
    ticks[7] = at(ticks[7], 7 * 0.05, changed=True)
    ticks[30] = DecisionContext(
        replace(TX_CONTEXT.decision, at_s=30 * 0.05, elapsed_s=0.02), TX_CONTEXT.policy, TX_CONTEXT.state
    )
    for tick in ticks:
        history.add((tick,))
    kept = [round(explained.decision.at_s / 0.05) for explained in history.decisions()]
    assert kept == [0, 7, 27, 30, 31]
    assert [explained.why for explained in history.decisions()] == [
        derive_reasons(ticks[index]) for index in kept
    ]
    assert history.contention_s() == {UNIT: 0.02}


def test_a_busy_unit_does_not_evict_another_units_history() -> None:
    history = DecisionHistory()
    history.add((at(RX_CONTEXT, 0.0),))
    for number in range(MAX_DECISIONS + 5):
        history.add((at(TX_CONTEXT, 1.0 + number),))
    decisions = [explained.decision for explained in history.decisions()]
    assert (len(decisions), decisions[0].unit, decisions[1].at_s) == (
        MAX_DECISIONS + 1,
        RX_CONTEXT.decision.unit,
        6.0,
    )


def test_the_oldest_units_are_evicted() -> None:
    history = DecisionHistory()
    for number in range(MAX_UNITS + 3):
        unit = Unit(UNIT.direction, IfName(f"up{number}"))
        history.add((at(QUIET, float(number), unit=unit),))
    assert [explained.decision.unit.device for explained in history.decisions()] == [
        f"up{number}" for number in range(3, MAX_UNITS + 3)
    ]
