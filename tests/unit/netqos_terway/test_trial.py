"""When L0's guarantee is reserved, on a full link of 80 Mbit/s where L0 is guaranteed 32."""

from netqos.model.levels import PerLevel
from netqos_terway import trial
from netqos_terway.rates import Bounds, Row, nearest

M = 125_000
"""One Mbit/s in bytes per second."""
ROW = Row(total=80 * M, levels=PerLevel(*(Bounds(low=low * M, high=80 * M) for low in (32, 24, 24))))


def reserved_seconds(l0_demand, seconds, *, load=80, lag_s=1):
    """Return the seconds with a reserve, which L1 and L2 follow after `lag_s`.

    Until then, L0 gets at most 5 Mbit/s more than it had in the last second.
    """
    state, reserved, kept = trial.Trial(), [], 5
    for now_s in range(seconds):
        if state.reserved(ROW):
            reserved.append(now_s)
        has_room = set(range(now_s - lag_s, now_s + 1)) <= set(reserved)
        if has_room:
            kept = 32
        l0 = kept = min(l0_demand(now_s), kept)
        kept += 5 * (l0 < 5)
        others = 24 if has_room else (load - l0) / 2
        state = trial.step(state, ROW, PerLevel(int(l0 * M), int(others * M), int(others * M)), now_s)
    return reserved


def test_a_light_l0_causes_ever_fewer_trials():
    assert reserved_seconds(lambda _now_s: 1, 300) == [
        start + second for start in (1, 34, 97, 220) for second in range(3)
    ]


def test_a_flow_that_joins_a_light_l0_need_not_wait_for_the_backoff():
    assert reserved_seconds(lambda now_s: 1 if now_s < 10 else 80, 100) == [1, 2, 3, 11, 12, 13]


def test_a_trial_waits_until_the_other_levels_have_made_room():
    assert reserved_seconds(lambda _now_s: 80, 30, lag_s=4) == [1, 2, 3, 4, 5, 6]


def test_a_trial_ends_although_a_flood_seems_to_make_no_room():
    assert reserved_seconds(lambda _now_s: 1, 30, lag_s=30) == list(range(1, 9))


def test_a_rise_by_a_step_is_new_demand_although_l0_has_not_doubled():
    waiting = trial.Trial(peak=8 * M, backoff_s=120, due_s=120)
    assert trial.step(waiting, ROW, PerLevel(14 * M, 33 * M, 33 * M), 1).reserved(ROW) == 32 * M
    assert trial.step(waiting, ROW, PerLevel(10 * M, 35 * M, 35 * M), 1).reserved(ROW) == 0


def test_nothing_is_reserved_for_an_idle_l0_or_on_a_link_with_room():
    assert reserved_seconds(lambda _now_s: 0.1, 100) == []
    assert reserved_seconds(lambda _now_s: 5, 100, load=60) == []


def test_a_reserve_leaves_a_busy_level_the_guarantee_that_the_other_does_not_use():
    def ceilings(rates):
        return [bounds.high // M for bounds in nearest(ROW, rates, reserved=32 * M).levels][1:]

    assert ceilings(PerLevel(5 * M, 37 * M, 37 * M)) == [24, 24]
    assert ceilings(PerLevel(5 * M, 56 * M, 0)) == [48, 24]
