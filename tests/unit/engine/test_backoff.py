"""Task pacing and repair backoff, on simulated time."""

from __future__ import annotations

import math

import pytest

from netqos.engine.backoff import Pacing, PacingPolicy, RepairBackoff

POLICY = PacingPolicy(min_gap_s=0.1, retry_s=0.5, retry_max_s=4.0, resync_s=30.0)


def test_the_first_run_is_due_at_once() -> None:
    pacing = Pacing(POLICY)
    assert pacing.due_s() == -math.inf
    assert pacing.may_run(0.0)


def test_an_event_triggers_a_run_after_the_minimum_gap() -> None:
    pacing = Pacing(POLICY)
    pacing.ran(100.0, ok=True)
    pacing.notice()
    assert pacing.due_s() == pytest.approx(100.1)
    assert not pacing.may_run(100.05)
    assert pacing.may_run(100.1)


def test_an_event_during_a_run_is_not_lost() -> None:
    pacing = Pacing(POLICY)
    pacing.started()
    pacing.notice()
    pacing.ran(100.0, ok=True)
    assert pacing.due_s() == pytest.approx(100.1)


def test_a_run_handles_earlier_events() -> None:
    pacing = Pacing(POLICY)
    pacing.notice()
    pacing.started()
    pacing.ran(100.0, ok=True)
    assert pacing.due_s() == 130.0


def test_retry_delays_grow_up_to_a_bound() -> None:
    pacing = Pacing(POLICY)
    waits = []
    for _ in range(6):
        pacing.ran(50.0, ok=False)
        waits.append(pacing.due_s() - 50.0)
    assert waits == [0.5, 1.0, 2.0, 4.0, 4.0, 4.0]
    assert pacing.failures == 6
    assert not pacing.may_run(53.9)
    pacing.ran(54.0, ok=True)
    assert (pacing.failures, pacing.due_s()) == (0, 84.0)


def test_an_event_skips_the_retry_delay_but_not_the_gap() -> None:
    pacing = Pacing(POLICY)
    for _ in range(5):
        pacing.ran(50.0, ok=False)
    pacing.notice()
    assert pacing.due_s() == pytest.approx(50.1)


def test_ten_thousand_failures_do_not_overflow() -> None:
    pacing = Pacing(POLICY)
    for _ in range(10_000):
        pacing.ran(0.0, ok=False)
    assert pacing.due_s() == 4.0


def test_without_a_resync_period_nothing_is_due() -> None:
    pacing = Pacing()
    pacing.ran(1.0, ok=True)
    assert pacing.due_s() == math.inf
    assert pacing.may_run(1.0)


def repair(backoff: RepairBackoff, now_s: float, subject: str = "class 4e51:10 on up0") -> bool:
    """Handle drift as the reconciler does, and return whether the repair was made."""
    if backoff.is_held(subject, now_s):
        return False
    backoff.repaired(subject, now_s)
    return True


def repairs(backoff: RepairBackoff, until_s: float, *, drift_every_s: float = 1.0) -> list[float]:
    """Return the repair times of an object that another process deletes immediately."""
    times = [step * drift_every_s for step in range(int(until_s / drift_every_s))]
    return [now_s for now_s in times if repair(backoff, now_s)]


def test_repeated_drift_backs_off_from_ten_seconds_to_five_minutes() -> None:
    assert repairs(RepairBackoff(), 1500) == [0, 1, 12, 33, 74, 155, 316, 617, 918, 1219]


def test_the_third_repair_in_a_minute_waits_from_its_request() -> None:
    backoff = RepairBackoff()
    assert repair(backoff, 0.0)
    assert repair(backoff, 1.0)
    assert backoff.held(1.0) == {}
    assert not repair(backoff, 40.0)
    assert backoff.held(40.0) == {"class 4e51:10 on up0": 50.0}
    assert backoff.held(50.0) == {}
    assert repair(backoff, 50.0)
    assert backoff.held(50.0) == {}


def test_insist_repairs_immediately_and_the_next_delay_is_longer() -> None:
    backoff = RepairBackoff()
    assert [repair(backoff, at_s) for at_s in (0.0, 1.0, 2.0)] == [True, True, False]
    backoff.insist(3.0)
    assert backoff.held(3.0) == {}
    assert repair(backoff, 3.0)
    assert not repair(backoff, 4.0)
    assert backoff.held(4.0) == {"class 4e51:10 on up0": 24.0}
    backoff.insist(30.0)
    assert repair(backoff, 30.0)


def test_one_repair_a_minute_is_always_made_at_once() -> None:
    backoff = RepairBackoff()
    assert all(repair(backoff, 61.0 * count) for count in range(50))


def test_the_backoff_resets_for_a_stable_object() -> None:
    backoff = RepairBackoff()
    repairs(backoff, 1500)
    held_until_s = backoff.held(1500.0)["class 4e51:10 on up0"]
    peace_s = held_until_s + 60.0 + 300.0
    assert [repair(backoff, peace_s + wait_s) for wait_s in (0.0, 1.0, 2.0)] == [True, True, False]


def test_the_backoff_continues_after_a_short_stable_period() -> None:
    backoff = RepairBackoff()
    repairs(backoff, 1500)
    held_until_s = backoff.held(1500.0)["class 4e51:10 on up0"]
    almost_s = held_until_s + 60.0 + 299.0
    assert [repair(backoff, almost_s + wait_s) for wait_s in (0.0, 1.0)] == [True, False]


def test_one_removal_an_hour_never_backs_off() -> None:
    backoff = RepairBackoff()
    repairs(backoff, 1500)
    assert all(repair(backoff, 10_000.0 + 3600.0 * hour) for hour in range(10))


def test_objects_do_not_share_their_history() -> None:
    backoff = RepairBackoff()
    assert repair(backoff, 0.0, "a")
    assert repair(backoff, 0.1, "a")
    assert repair(backoff, 0.2, "b")
    assert not repair(backoff, 0.3, "a")
    assert repair(backoff, 0.3, "b")
