"""Windows as they were measured behind a narrow next hop (200 Mbit/s, bbr, one flow in L0 and L1, sixteen in L2).

Each is the levels' rates in Mbit/s, the share of the time in which packets waited, and where losses were counted the
answers that report a gap and the packets, by level, of the workloads that dropped nothing of their own.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from netqos.engine.capacity import estimator
from netqos.engine.capacity.signals import WINDOW_S, Losses, PathPolicy, Window, signs_of
from netqos.engine.capacity.state import PathState, Reason, Trial
from netqos.model.levels import Level, PerLevel

M = 1_000_000
Triple = tuple[float, float, float]
Counts = tuple[int, int, int]
Row = tuple[Triple, float, Counts | None, Counts | None]

AUTO = PathPolicy(total_bps=200 * M, floor_bps=101 * M, guarantees_bps=PerLevel(100 * M, 60 * M, 40 * M))
FIXED = PathPolicy(total_bps=200 * M, floor_bps=186 * M, guarantees_bps=AUTO.guarantees_bps)

EGRESS_160: Sequence[Row] = (
    ((28.2, 66.7, 61.9), 0.51, None, None),
    ((16.0, 0.8, 174.9), 0.40, None, None),
    ((8.3, 1.3, 174.8), 0.0, None, None),
    ((7.4, 0.8, 178.3), 0.0, None, None),
    ((7.0, 1.5, 179.1), 0.0, (83, 7, 2350), (288, 60, 7415)),
    ((7.7, 1.2, 178.2), 0.0, (34, 6, 2256), (318, 49, 7351)),
    ((4.9, 0.4, 172.7), 0.75, (59, 3, 0), (196, 17, 0)),
    ((2.4, 1.3, 172.3), 1.0, (18, 10, 0), (104, 53, 0)),
    ((3.8, 0.0, 172.1), 1.0, (45, 0, 0), (154, 1, 0)),
    ((0.2, 0.9, 175.1), 1.0, (1, 7, 0), (5, 38, 0)),
    ((1.6, 0.4, 174.1), 1.0, (14, 3, 0), (68, 15, 0)),
    ((4.4, 0.2, 155.9), 1.0, (5, 1, 0), (182, 8, 0)),
    ((6.0, 0.2, 153.8), 1.0, (0, 0, 0), (250, 9, 0)),
    ((7.7, 0.2, 152.1), 1.0, (0, 0, 0), (318, 9, 0)),
    ((8.9, 0.2, 151.0), 1.0, (0, 0, 0), (368, 7, 0)),
    ((9.1, 0.2, 150.7), 1.0, (0, 0, 0), (376, 9, 0)),
)
"""The hop carries 160: at the last limit the levels that it starved lose nothing more, though they are a twentieth."""

INGRESS_194: Sequence[Row] = (
    ((13.3, 22.2, 159.3), 0.0, None, None),
    ((0.6, 14.3, 179.0), 0.0, None, None),
    ((0.5, 10.4, 183.1), 0.0, None, None),
    ((0.0, 8.4, 185.7), 0.0, (0, 110, 2627), (0, 346, 7658)),
    ((0.0, 7.9, 186.1), 0.0, (0, 128, 3081), (0, 330, 7676)),
    ((0.0, 8.0, 185.9), 0.0, (3, 108, 2519), (5, 326, 7715)),
    ((0.4, 6.8, 181.4), 0.73, (7, 111, 0), (15, 282, 0)),
    ((0.4, 6.8, 178.9), 1.0, (5, 58, 0), (16, 278, 0)),
    ((0.8, 6.5, 178.8), 1.0, (12, 54, 0), (31, 268, 0)),
    ((0.2, 6.8, 179.0), 1.0, (3, 68, 0), (7, 282, 0)),
    ((0.4, 7.5, 178.1), 1.0, (8, 97, 0), (17, 310, 0)),
)
"""The hop carries 194, and its queue stays full under the lowest limit that is allowed without auto."""


PROMISED: Row = ((100, 60, 40), 1.0, None, None)
LACKING: Row = ((130, 30, 40), 1.0, None, None)


def window(row: Row, at_s: float) -> Window:
    rates, waiting, answers, packets = row
    losses = None
    if answers is not None and packets is not None:
        losing = sum(count > 0 for count in answers)
        losses = Losses(answers=PerLevel(*answers), packets=PerLevel(*packets), workloads=losing)
    rates_bps = PerLevel(*(round(rate * M) for rate in rates))
    return Window(at_s=at_s, span_s=WINDOW_S, rates_bps=rates_bps, waiting=waiting, losses=losses)


def watched(rows: Sequence[Row], policy: PathPolicy) -> tuple[list[tuple[Reason, int]], list[PathState]]:
    """Each step with the total after it in Mbit/s, and every state."""
    steps, states = [], [PathState()]
    for number, row in enumerate(rows, start=1):
        state, made = estimator.step(states[-1], window(row, 100.0 + number * WINDOW_S), policy)
        states.append(state)
        if made is not None:
            steps.append((made.reason, round(made.after_bps / M)))
    return steps, states


def test_losses_of_starved_levels_that_are_gone_prove_a_limit() -> None:
    steps, states = watched(EGRESS_160, AUTO)
    assert steps == [(Reason.TRY_LOWER, 176), (Reason.TRY_LOWER, 160), (Reason.EASED, 160)]
    assert states[-1].limit_bps == pytest.approx(160 * M, rel=0.001)


def test_where_a_fifth_is_lost_it_is_told_though_the_sum_is_near_the_total() -> None:
    steps, states = watched(INGRESS_194, FIXED)
    assert steps == [(Reason.TRY_LOWER, 186), (Reason.NOT_PROVEN, 200)]
    assert [state.shortfall is not None for state in states].index(True) == 6
    assert states[-1].shortfall is not None
    assert round(states[-1].shortfall.plateau_bps / M) == 194


@pytest.mark.parametrize(("arrives", "first"), [(True, 186), (False, 178)])
def test_of_what_arrives_the_sum_is_what_the_path_carries_however_much_is_lost(
    arrives: bool, first: int
) -> None:
    steps, _ = watched(INGRESS_194, replace(AUTO, arrives=arrives))
    assert steps[0] == (Reason.TRY_LOWER, first)


@pytest.mark.parametrize("path", [190.5, 192, 193.6, 194, 200])
def test_a_path_too_wide_to_be_told_is_trimmed_to_though_its_queue_empties_slowly(path: float) -> None:
    """Measured with bbr behind a line of 190.5."""
    flooded = ((1, 5, path - 6), 0.0, (12, 56, 3127), (47, 220, 7622))
    limit = max(186, path * 0.96)
    emptying = ((1, 6, limit - 7), 1.0, (5, 5, 675), (60, 268, 7374))
    empty = ((1, 32, limit - 33), 1.0, (0, 0, 0), (37, 1387, 0))
    steps, _ = watched([*[flooded] * 6, *[emptying] * 3, *[empty] * 2], replace(FIXED, arrives=True))
    assert steps == [(Reason.TRY_LOWER, round(limit)), (Reason.EASED, round(limit))]


def test_a_shortfall_of_another_total_is_not_told_any_more() -> None:
    state = watched(INGRESS_194, FIXED)[1][-1]
    assert state.shortfall is not None
    lower = replace(FIXED, total_bps=190 * M)
    state, made = estimator.step(state, window(PROMISED, 200.0), lower)
    assert (state.shortfall, made) == (None, None)


def test_each_level_is_held_against_itself() -> None:
    """L2 alone loses packets, far away; in a trial it waits here, and the others have none as before."""
    before = signs_of([window(((40, 30, 70), 0.0, (0, 0, 116), (1650, 1240, 2890)), 1.0)] * 6)
    trial = signs_of([window(((40, 30, 67), 1.0, (0, 0, 0), (1650, 1240, 0)), 5.0)] * 3)
    assert not trial.has_eased(before)
    less = signs_of([window(((40, 30, 67), 1.0, (0, 0, 5), (1650, 1240, 2760)), 5.0)] * 3)
    assert less.has_eased(before)
    few = signs_of([window(((40, 30, 67), 1.0, (0, 0, 0), (1650, 1240, 80)), 5.0)] * 3)
    assert not few.has_eased(before)


def wanted(rows: Sequence[Row], policy: PathPolicy = FIXED, *, start_s: float = 105.0) -> list[bool]:
    """After each window, whether losses are to be counted. No turn is due in the first 15 seconds."""
    state, found = PathState(), []
    for number, row in enumerate(rows, start=1):
        state, _ = estimator.step(state, window(row, start_s + number * WINDOW_S), policy)
        found.append(estimator.wants_losses(state, policy))
    return found


def test_losses_are_counted_as_soon_as_a_level_lacks_something_and_later_in_turns() -> None:
    assert wanted([PROMISED] * 16) == [False] * 16
    assert wanted([PROMISED] * 12 + [LACKING] * 16) == [False] * 13 + [True] * 10 + [False] * 5
    assert wanted([LACKING] * 12) == [False] + [True] * 10 + [False]
    assert wanted([LACKING] * 10, start_s=119.5)[1:] == [True] * 9


def test_what_was_seen_under_another_policy_says_nothing() -> None:
    state = watched([LACKING] * 12, FIXED)[1][-1]
    other = replace(FIXED, guarantees_bps=PerLevel(130 * M, 30 * M, 40 * M))
    state, made = estimator.step(state, window(LACKING, 107.0), other)
    assert (state.windows, made) == ((), None)
    state, _ = estimator.step(state, window(LACKING, 107.5), other)
    assert state.windows == ()
    state, _ = estimator.step(state, window(LACKING, 108.5), other)
    assert len(state.windows) == 1


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        (((6, 20, 174), 1.0, (60, 200, 0), (250, 800, 0)), Reason.NOT_RAISED),
        (((80, 60, 60), 1.0, (0, 0, 0), (3300, 2500, 0)), None),
        (((100, 60, 40), 1.0, (60, 200, 0), (4100, 2500, 0)), None),
    ],
    ids=["robbed", "a pause without losses", "losses that cost no guarantee"],
)
def test_a_trial_up_ends_with_the_first_window_in_which_it_robs_a_level(
    row: Row, reason: Reason | None
) -> None:
    trial = Trial(applied_bps=200 * M, before=signs_of([window(PROMISED, 99.0)]), loss_share=0.0, is_up=True)
    state = PathState(policy=FIXED, limit_bps=192 * M, trial=trial)
    _, made = estimator.step(state, window(row, 100.0), FIXED)
    assert (made.reason if made else None) is reason


def served(total: float, answers: int = 0) -> Row:
    """Every level at its guarantee under a total."""
    return (total * 0.5, total * 0.3, total * 0.2), 1.0, (answers, 0, 0), (4000, 2400, 0)


def after(
    state: PathState, rows: Sequence[Row], policy: PathPolicy = FIXED
) -> tuple[PathState, list[Reason]]:
    """The rows from where the state's last change has settled; losses are known where they were asked for."""
    reasons, start_s = [], state.settled_from_s + WINDOW_S
    for place, row in enumerate(rows, start=1):
        seen = window(row, start_s + place * WINDOW_S)
        counted = seen if estimator.wants_losses(state, policy) else replace(seen, losses=None)
        state, made = estimator.step(state, counted, policy)
        reasons += [made.reason] if made else []
    return state, reasons


def on_trial(limit: int, answers: int = 0) -> PathState:
    state, reasons = after(PathState(limit_bps=limit * M), [served(limit, answers)] * 6)
    assert (reasons, state.reserved) == ([Reason.TRY_HIGHER], frozenset(Level))
    return state


@pytest.mark.parametrize(
    ("limit", "rows", "expected"),
    [
        (186, [served(194)] * 3, 186 * M),
        (186, [served(197)] * 3, 189_273_600),
        (190, [served(200)] * 4 + [served(199.4, 4)] * 4, 190 * M),
        (190, [served(200)] * 2 + [served(198)] * 6, 192 * M),
        (190, [served(200)] * 8, None),
    ],
    ids=["as narrow", "a margin under what passed", "cubic at 99 percent", "bbr at 99 percent", "wide"],
)
def test_what_a_trial_up_proves(limit: int, rows: Sequence[Row], expected: int | None) -> None:
    state, _ = after(on_trial(limit), rows)
    assert (state.trial, state.limit_bps) == (None, expected)


def test_losses_that_were_there_before_do_not_keep_the_total_away() -> None:
    assert after(on_trial(190, answers=60), [served(200, 70)] * 8)[1] == [Reason.WHOLE]


@pytest.mark.parametrize("total", [186, 0], ids=["busy", "idle"])
def test_guarantees_are_lent_again_once_what_a_trial_queued_is_gone(total: int) -> None:
    failed, _ = after(on_trial(186), [served(194)] * 3)
    assert failed.reserved
    assert not after(failed, [served(total)])[0].reserved


ROBBED: Row = ((20, 20, 160), 1.0, (8, 8, 0), (800, 800, 0))


def test_a_total_that_came_back_too_soon_is_tried_later_each_time() -> None:
    whole, _ = after(on_trial(190), [served(200)] * 8)
    again, reasons = after(whole, [ROBBED] * 6 + [served(190)] * 5)
    assert (reasons, again.raise_s) == ([Reason.TRY_LOWER, Reason.EASED], 2 * whole.raise_s)


def test_a_trial_down_that_came_before_the_harm_is_not_rested_on() -> None:
    early = Trial(applied_bps=190 * M, before=signs_of([window(served(200), 0.0)]), loss_share=0.0)
    resting, reasons = after(PathState(policy=FIXED, trial=early), [served(190)] * 3)
    assert reasons == [Reason.NOT_PROVEN]
    assert after(resting, [ROBBED] * 6)[1] == [Reason.TRY_LOWER]


def test_a_trial_down_waits_for_the_robbed_level_but_not_for_ever() -> None:
    tried, _ = after(PathState(), [ROBBED] * 6)
    silent: Row = ((0, 0, 190), 1.0, (0, 0, 0), (0, 0, 0))
    assert after(tried, [silent] * 4 + [served(190)] * 3)[1] == [Reason.EASED]
    assert after(tried, [silent] * 12)[1] == [Reason.NOT_PROVEN]


@pytest.mark.parametrize(("given_up", "is_told"), [(1, True), (0, False)], ids=["trading", "independent"])
def test_a_fifth_of_the_total_is_told_by_one_tick_a_window(given_up: int, is_told: bool) -> None:
    rows: list[Row] = [
        ((2 + more, 2, 37 - given_up * more), 0.0, (9, 9, 90), (99, 99, 1500)) for more in (0, 2, 1)
    ]
    state = PathState()
    for place, row in enumerate(rows * 5, start=1):
        seen = replace(window(row, place * WINDOW_S), sum_variance=0.0, level_variance=0.0)
        state, _ = estimator.step(state, seen, AUTO)
    assert (estimator.wants_losses(state, AUTO), state.shortfall is not None) == (is_told, is_told)
