"""The estimator on windows measured behind a slow next hop (200 Mbit/s, BBR, one flow in L0 and L1, sixteen in L2).

A row holds the levels' rates in Mbit/s, the fraction of time with a backlog and, where losses were counted, the loss
reports and packets by level.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from netqos.engine.capacity import estimator, sampling
from netqos.engine.capacity.signals import WINDOW_S, PathPolicy, summarize
from netqos.engine.capacity.state import PathState, Probe, Reason
from netqos.model.levels import Level, PerLevel
from tests.unit.engine.capacity.windows import M, Row, window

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
"""The hop carries 160M. At the last limit the starved levels stop losing packets, though they are 5% of the traffic."""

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
"""The hop carries 194M, and its queue stays full at the lowest limit allowed without `auto`."""


AT_GUARANTEES: Row = ((100, 60, 40), 1.0, None, None)
LACKING: Row = ((130, 30, 40), 1.0, None, None)


def run_estimator(
    rows: Sequence[Row], policy: PathPolicy
) -> tuple[list[tuple[Reason, int]], list[PathState]]:
    """Run the estimator. Return each change with the new total in Mbit/s, and every state."""
    steps, states = [], [PathState()]
    for number, row in enumerate(rows, start=1):
        state, change = estimator.step(states[-1], window(row, 100.0 + number * WINDOW_S), policy)
        states.append(state)
        if change is not None:
            steps.append((change.reason, round(change.after_bps / M)))
    return steps, states


def twice(unprobed: Row, probed: Sequence[Row]) -> list[Row]:
    """Return the rows of a slow path under two probes. Two windows pass while the restored total settles."""
    return [*[unprobed] * 6, *probed, *[unprobed] * 8, *probed]


def confirming(mbps: int) -> list[tuple[Reason, int]]:
    return [
        (Reason.TRY_LOWER, mbps),
        (Reason.EASED_ONCE, 200),
        (Reason.TRY_LOWER, mbps),
        (Reason.EASED, mbps),
    ]


def test_a_probe_goes_lower_until_the_starved_levels_losses_stop() -> None:
    steps, states = run_estimator(EGRESS_160, AUTO)
    assert steps == [(Reason.TRY_LOWER, 176), (Reason.TRY_LOWER, 160), (Reason.EASED_ONCE, 200)]
    assert states[-1].recovery_bps == pytest.approx(160 * M, rel=0.001)


@pytest.mark.parametrize(("reports", "reasons"), [(1, []), (2, []), (3, [Reason.TRY_LOWER])])
def test_a_needless_retransmission_of_a_quiet_level_starts_no_probe(reports, reasons) -> None:
    quiet: Row = ((0.08, 160, 40), 1.0, (0, 0, 0), (50, 0, 0))
    joining: Row = ((1.2, 155, 44), 1.0, (reports, 0, 0), (233, 0, 0))
    steps, _ = run_estimator([*[quiet] * 5, joining], replace(FIXED, is_ingress=True))
    assert [reason for reason, _ in steps] == reasons


@pytest.mark.parametrize(("headroom_mbps", "reason"), [(2, Reason.TRY_LOWER), (30, None)])
def test_no_probe_replaces_headroom_with_a_smaller_cut(headroom_mbps, reason):
    service_beside_fetches: Row = ((0, 5, 195 - headroom_mbps), 1.0, (0, 9, 0), (0, 300, 0))
    state, taken = PathState(), {"headroom_bps": headroom_mbps * M, "beside_bps": headroom_mbps * M}
    for number in range(1, 7):
        current = replace(window(service_beside_fetches, 100 + number * WINDOW_S), **taken)
        state, change = estimator.step(state, current, replace(FIXED, is_ingress=True))
    assert (change and change.reason) is reason


@pytest.mark.parametrize("sent_mbps", [200, 195], ids=["at the total", "sagging"])
@pytest.mark.parametrize(
    "reports",
    [(0, 0, 18, 0, 15, 0), (12, 0, 12, 0, 12, 0), (0, 0, 90, 0, 0, 0)],
    ids=["stray", "recurring", "heavy"],
)
@pytest.mark.parametrize(
    ("probed_mbps", "outcome"), [(6, Reason.NOT_PROVEN), (12, Reason.NOT_PROVEN), (56, Reason.EASED_ONCE)]
)
def test_beside_a_busy_queue_only_a_faster_level_confirms_a_probe(sent_mbps, reports, probed_mbps, outcome):
    lossy = [((0, 6, sent_mbps - 6), 1.0, (0, count, 0), (0, 670, 700)) for count in reports]
    loss_free: Row = ((0, probed_mbps, 190 - probed_mbps), 1.0, (0, 0, 0), (0, 670, 700))
    steps, _ = run_estimator([*lossy, *[loss_free] * 5], FIXED)
    assert [reason for reason, _ in steps] == [Reason.TRY_LOWER, outcome]


def test_beside_a_busy_queue_a_level_that_lost_nothing_does_not_confirm_a_probe():
    lossy: Row = ((10, 6, 184), 1.0, (0, 18, 0), (400, 670, 700))
    faster_l0: Row = ((60, 6, 124), 1.0, (0, 0, 0), (2400, 670, 700))
    steps, _ = run_estimator([*[lossy] * 6, *[faster_l0] * 5], FIXED)
    assert [reason for reason, _ in steps] == [Reason.TRY_LOWER, Reason.NOT_PROVEN]


def test_a_level_that_recovered_before_the_probe_does_not_confirm_it():
    """Measured with BBR behind a line of 204M, where headroom had already ended the starvation."""
    starved: Row = ((3, 5, 192), 1.0, (26, 73, 0), (161, 206, 0))
    steps, _ = run_estimator(
        [*[starved] * 5, served(200), *[served(192)] * 5], replace(FIXED, is_ingress=True)
    )
    assert steps == [(Reason.TRY_LOWER, 192), (Reason.NOT_PROVEN, 200)]


def test_a_lossy_path_just_below_the_total_is_followed_before_a_level_starves():
    steps, _ = run_estimator(twice(served(194, reports=30), [served(186)] * 5), FIXED)
    assert steps == confirming(186)


@pytest.mark.parametrize(("l2_mbps", "reason"), [(79.3, None), (66.3, Reason.TRY_LOWER)])
def test_losses_while_the_node_itself_exceeds_the_total_start_no_probe(l2_mbps, reason):
    """Measured with ebpf when uploads start in L1, beside L2's packets that already have their departure times."""
    steady: Row = ((0.3, 6.5, 192.9), 1.0, (0, 0, 0), (22, 290, 0))
    rows = [*[steady] * 5, ((0.6, 133.1, l2_mbps), 1.0, (0, 33, 20), (543, 2295, 601))]
    rows.append(((0.6, 133.5, 65.9), 1.0, (0, 12, 0), (329, 3079, 1156)))
    state, reasons = PathState(), []
    for number, row in enumerate(rows, 1):
        state, change = estimator.step(state, window(row, 100 + number * WINDOW_S), FIXED)
        reasons += [change.reason] if change else []
    assert reasons == ([reason] if reason else [])


@pytest.mark.parametrize(
    ("backlog_share", "share"), [(0.8, 4.5 / 20), (0.1, 1)], ids=["own queue", "no queue"]
)
def test_losses_are_counted_only_periodically_on_a_link_that_the_node_holds(backlog_share, share):
    """A single upload's rate sags now and then, which looks like a new plateau each time."""
    state, counted = PathState(), []
    for number in range(100):
        row: Row = ((0, 0, 168 if number % 12 < 2 else 194), backlog_share, None, None)
        state, _change = estimator.step(state, window(row, number * WINDOW_S), FIXED)
        counted.append(sampling.wants_losses(state, FIXED))
    assert sum(counted[20:]) / 80 == pytest.approx(share, abs=0.2 if share == 1 else 0.05)


def test_heavy_loss_is_reported_even_near_the_total() -> None:
    steps, states = run_estimator(INGRESS_194, FIXED)
    assert steps == [(Reason.TRY_LOWER, 186), (Reason.NOT_PROVEN, 200)]
    assert [state.shortfall is not None for state in states].index(True) == 6
    assert states[-1].shortfall is not None
    assert round(states[-1].shortfall.plateau_bps / M) == 194


@pytest.mark.parametrize(("is_ingress", "first"), [(True, 186), (False, 178)])
def test_ingress_losses_do_not_lower_the_probe(is_ingress: bool, first: int) -> None:
    steps, _ = run_estimator(INGRESS_194, replace(AUTO, is_ingress=is_ingress))
    assert steps[0] == (Reason.TRY_LOWER, first)


@pytest.mark.parametrize("path", [190.5, 192, 193.6, 194, 200])
def test_a_slightly_slow_path_is_trimmed_to_although_its_queue_drains_slowly(path: float) -> None:
    """Measured with BBR behind a link of 190.5 Mbit/s."""
    flooded = ((1, 5, path - 6), 0.0, (12, 56, 3127), (47, 220, 7622))
    limit = max(186, path * 0.96)
    emptying = ((1, 6, limit - 7), 1.0, (5, 5, 675), (60, 268, 7374))
    empty = ((1, 32, limit - 33), 1.0, (0, 0, 0), (37, 1387, 0))
    steps, _ = run_estimator(twice(flooded, [*[emptying] * 3, *[empty] * 2]), replace(FIXED, is_ingress=True))
    assert steps == confirming(round(limit))


def test_a_new_total_clears_the_shortfall() -> None:
    state = run_estimator(INGRESS_194, FIXED)[1][-1]
    assert state.shortfall is not None
    lower = replace(FIXED, total_bps=190 * M)
    state, change = estimator.step(state, window(AT_GUARANTEES, 200.0), lower)
    assert (state.shortfall, change) == (None, None)


def test_losses_are_compared_per_level() -> None:
    """Only L2 loses packets, far away. During the probe it has local drops, and the others stay loss-free."""
    before = summarize([window(((40, 30, 70), 0.0, (0, 0, 116), (1650, 1240, 2890)), 1.0)] * 6)
    probe = summarize([window(((40, 30, 67), 1.0, (0, 0, 0), (1650, 1240, 0)), 5.0)] * 3)
    assert not probe.have_losses_stopped(before)
    less = summarize([window(((40, 30, 67), 1.0, (0, 0, 5), (1650, 1240, 2760)), 5.0)] * 3)
    assert less.have_losses_stopped(before)
    few = summarize([window(((40, 30, 67), 1.0, (0, 0, 0), (1650, 1240, 80)), 5.0)] * 3)
    assert not few.have_losses_stopped(before)


def loss_counting(rows: Sequence[Row], policy: PathPolicy = FIXED, *, start_s: float = 105.0) -> list[bool]:
    """Return whether losses are to be counted after each window. No periodic count is due in the first 15 s."""
    state, results = PathState(), []
    for number, row in enumerate(rows, start=1):
        state, _ = estimator.step(state, window(row, start_s + number * WINDOW_S), policy)
        results.append(sampling.wants_losses(state, policy))
    return results


def test_losses_are_counted_at_a_new_deficit_and_then_periodically() -> None:
    assert loss_counting([AT_GUARANTEES] * 16) == [False] * 16
    assert loss_counting([AT_GUARANTEES] * 12 + [LACKING] * 16) == [False] * 13 + [True] * 10 + [False] * 5
    assert loss_counting([LACKING] * 12) == [False] + [True] * 10 + [False]
    assert loss_counting([LACKING] * 10, start_s=119.5)[1:] == [True] * 9


def test_a_new_policy_discards_the_windows() -> None:
    state = run_estimator([LACKING] * 12, FIXED)[1][-1]
    other = replace(FIXED, guarantees_bps=PerLevel(130 * M, 30 * M, 40 * M))
    state, change = estimator.step(state, window(LACKING, 107.0), other)
    assert (state.windows, change) == ((), None)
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
    ids=["starved", "a pause without losses", "losses that cost no guarantee"],
)
def test_an_upward_probe_is_aborted_as_soon_as_a_level_starves(row: Row, reason: Reason | None) -> None:
    probe = Probe(
        applied_bps=200 * M, before=summarize([window(AT_GUARANTEES, 99.0)]), loss_share=0.0, is_up=True
    )
    state = PathState(policy=FIXED, limit_bps=192 * M, probe=probe)
    _, change = estimator.step(state, window(row, 100.0), FIXED)
    assert (change.reason if change else None) is reason


def served(total: float, reports: int = 0) -> Row:
    """Return a row with every level at its guarantee under `total`."""
    return (total * 0.5, total * 0.3, total * 0.2), 1.0, (reports, 0, 0), (4000, 2400, 0)


def after(
    state: PathState, rows: Sequence[Row], policy: PathPolicy = FIXED
) -> tuple[PathState, list[Reason]]:
    """Run the rows after the last change has settled, passing losses only when the estimator asks for them."""
    reasons, start_s = [], state.settled_from_s + WINDOW_S
    for index, row in enumerate(rows, start=1):
        seen = window(row, start_s + index * WINDOW_S)
        counted = seen if sampling.wants_losses(state, policy) else replace(seen, losses=None)
        state, change = estimator.step(state, counted, policy)
        reasons += [change.reason] if change else []
    return state, reasons


def probing_up(limit: int, reports: int = 0) -> PathState:
    state, reasons = after(PathState(limit_bps=limit * M), [served(limit, reports)] * 6)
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
    ids=["as narrow", "a margin below the measured rate", "cubic at 99 percent", "bbr at 99 percent", "wide"],
)
def test_outcomes_of_an_upward_probe(limit: int, rows: Sequence[Row], expected: int | None) -> None:
    state, _ = after(probing_up(limit), rows)
    assert (state.probe, state.limit_bps) == (None, expected)


def test_existing_losses_do_not_block_the_return_to_the_total() -> None:
    assert after(probing_up(190, reports=60), [served(200, 70)] * 8)[1] == [Reason.WHOLE]


@pytest.mark.parametrize("total", [186, 0], ids=["busy", "idle"])
def test_reserved_guarantees_are_released_after_a_probe(total: int) -> None:
    failed, _ = after(probing_up(186), [served(194)] * 3)
    assert failed.reserved
    assert not after(failed, [served(total)])[0].reserved


STARVED: Row = ((20, 20, 160), 1.0, (8, 8, 0), (800, 800, 0))


def test_a_premature_return_to_the_total_doubles_the_delay() -> None:
    whole, _ = after(probing_up(190), [served(200)] * 8)
    again, reasons = after(whole, twice(STARVED, [served(190)] * 5))
    assert (reasons[-1], again.raise_delay_s) == (Reason.EASED, 2 * whole.raise_delay_s)


def test_a_newly_starved_level_cuts_the_backoff_short() -> None:
    early = Probe(applied_bps=190 * M, before=summarize([window(served(200), 0.0)]), loss_share=0.0)
    backing_off, reasons = after(PathState(policy=FIXED, probe=early), [served(190)] * 3)
    assert reasons == [Reason.NOT_PROVEN]
    assert after(backing_off, [STARVED] * 6)[1] == [Reason.TRY_LOWER]


def test_a_downward_probe_waits_a_bounded_time_for_a_paused_level() -> None:
    tried, _ = after(PathState(), [STARVED] * 6)
    silent: Row = ((0, 0, 190), 1.0, (0, 0, 0), (0, 0, 0))
    assert after(tried, [silent] * 4 + [served(190)] * 3)[1] == [Reason.EASED_ONCE]
    assert after(tried, [silent] * 12)[1] == [Reason.NOT_PROVEN]


@pytest.mark.parametrize(("given_up", "is_reported"), [(1, True), (0, False)], ids=["trading", "independent"])
def test_a_plateau_far_below_the_total_is_reported_with_one_tick_per_window(
    given_up: int, is_reported: bool
) -> None:
    rows: list[Row] = [
        ((2 + more, 2, 37 - given_up * more), 0.0, (9, 9, 90), (99, 99, 1500)) for more in (0, 2, 1)
    ]
    state = PathState()
    for index, row in enumerate(rows * 5, start=1):
        seen = replace(window(row, index * WINDOW_S), sum_variance=0.0, level_variance=0.0)
        state, _ = estimator.step(state, seen, AUTO)
    assert (sampling.wants_losses(state, AUTO), state.shortfall is not None) == (is_reported, is_reported)


@pytest.mark.parametrize(("later_s", "is_kept"), [(10, True), (100, False)])
def test_a_single_recovery_is_forgotten_when_no_second_probe_follows(later_s, is_kept):
    state = PathState(policy=FIXED, recovery_bps=190 * M, backoff_until_s=100.0)
    state, _ = estimator.step(state, window(((0, 0, 0), 0.0, None, None), 100.0 + later_s), FIXED)
    assert state.is_active is is_kept


def test_an_upward_probe_ends_at_once_if_it_starves_another_level_than_the_one_that_lacked():
    probe = Probe(applied_bps=200 * M, before=summarize([window(LACKING, 99.0)]), loss_share=0.0, is_up=True)
    state = PathState(policy=FIXED, limit_bps=192 * M, probe=probe)
    l0_starves: Row = ((60, 60, 80), 0.0, (90, 0, 0), (2500, 2500, 3300))
    _, change = estimator.step(state, window(l0_starves, 100.0), FIXED)
    assert change.reason is Reason.NOT_RAISED


def confirmed_mbps(before: Row, probed: Row, **by_namespace) -> int | None:
    """Return the limit after 30 s of traffic that looks like `probed` whenever the total holds it back."""
    state = PathState()
    for number in range(60):
        is_held = state.applied_bps(AUTO.total_bps) < sum(before[0]) * M
        current = window(probed if is_held else before, 100 + number * WINDOW_S)
        if not is_held:
            current = replace(current, losses=replace(current.losses, **by_namespace))
        state, _ = estimator.step(state, current, AUTO)
    return state.limit_bps and round(state.limit_bps / M)


@pytest.mark.parametrize(
    ("reports", "expected"),
    [((0, 0, 100), None), ((0, 1, 100), None), ((0, 8, 100), 134), ((0, 8, 0), 134)],
    ids=["a slow peer", "with stray reports", "a shared bottleneck", "a sender that reports no losses"],
)
def test_the_total_follows_an_upload_only_if_the_service_beside_it_suffers(reports, expected):
    before: Row = ((0, 20, 120), 0.0, reports, (0, 800, 5000))
    probed: Row = ((0, 20, 114.4), 1.0, (0, 0, 0), (0, 800, 4700))
    assert confirmed_mbps(before, probed) == expected


@pytest.mark.parametrize(("reports", "expected"), [({"a": 100}, None), ({"a": 50, "b": 50}, 134)])
def test_within_one_level_a_second_namespace_must_suffer(reports, expected):
    before: Row = ((0, 0, 140), 0.0, (0, 0, 100), (0, 0, 5800))
    probed: Row = ((0, 0, 134.4), 1.0, (0, 0, 0), (0, 0, 5500))
    packets = {("a", Level.L2): 2900, ("b", Level.L2): 2900}
    limit = confirmed_mbps(before, probed, reports_by_namespace=reports, packets_by_namespace=packets)
    assert limit == expected


@pytest.mark.parametrize(("peer_mbps", "steps"), [(140, []), (196, [(Reason.TRY_LOWER, 188)])])
def test_a_lone_upload_starts_no_probe_beyond_a_trim(peer_mbps, steps):
    alone: Row = ((0, 0, peer_mbps), 0.0, (0, 0, 100), (0, 0, 5800))
    assert run_estimator([alone] * 6, AUTO)[0] == steps


@pytest.mark.parametrize(("reports", "expected"), [((0, 4, 15), 138), ((0, 0, 15), None), ((4, 4, 0), None)])
def test_a_backlog_far_below_the_total_does_not_hide_a_shared_bottleneck(reports, expected):
    """The first case was measured with ebpf behind a link of 140M."""
    before: Row = ((1, 5, 138), 0.6, reports, (40, 210, 5750))
    probed: Row = ((1, 5, 132), 1.0, (0, 0, 0), (40, 210, 5500))
    assert confirmed_mbps(before, probed) == expected


def test_a_limit_is_confirmed_if_a_jobs_losses_stop_and_a_service_recovers():
    before: Row = ((10, 0, 170), 0.0, (0, 0, 100), (400, 0, 7000))
    probed: Row = ((120, 0, 56), 1.0, (0, 0, 0), (5000, 0, 2300))
    steps, _ = run_estimator(twice(before, [probed] * 5), AUTO)
    assert steps == confirming(176)


BEFORE_A_JOB: Row = ((0.2, 199.8, 0), 1.0, (0, 0, 0), (20, 2660, 0))
JOB_STARTS: Row = ((2.1, 190.2, 7.7), 1.0, (18, 47, 36), (118, 2768, 384))
"""Measured behind a link of 204M, when downloads start in every level and overfill its queue once."""


def limits_with_jobs(starts: Sequence[int]) -> set[int | None]:
    """Return the limits in a minute on a link that carries the total. Jobs start in these windows, and run for 3 s."""
    policy = replace(FIXED, is_ingress=True)
    state, limits = PathState(), set()
    for number in range(120):
        applied_mbps = state.applied_bps(policy.total_bps) / M
        row: Row = ((0.2, applied_mbps - 0.2, 0), *BEFORE_A_JOB[1:])
        if number in starts:
            row = JOB_STARTS
        elif any(start < number <= start + 6 for start in starts):
            row = served(applied_mbps)
        state, _ = estimator.step(state, window(row, 100 + number * WINDOW_S), policy)
        limits.add(state.limit_bps)
    return limits


@pytest.mark.parametrize("every", [120, 40, 14, 10])
def test_jobs_that_start_on_a_link_that_carries_the_total_do_not_lower_it(every):
    assert limits_with_jobs(range(8, 120, every)) == {None}


@pytest.mark.parametrize(
    "policy", [FIXED, AUTO, replace(FIXED, is_ingress=True)], ids=["fixed", "auto", "rx"]
)
def test_losses_that_end_during_a_probe_and_never_return_do_not_lower_the_total(policy):
    lossy: Row = ((97, 58.2, 38.8), 0.0, (30, 18, 0), (4000, 2400, 0))
    steps, states = run_estimator([*[lossy] * 6, *[served(186.2)] * 5, *[served(200)] * 130], policy)
    assert steps == [(Reason.TRY_LOWER, 186), (Reason.EASED_ONCE, 200)]
    assert not states[-1].is_active
