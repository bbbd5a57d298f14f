"""The capacity estimator follows a bottleneck below the total and, above all, raises no false alarms."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from netqos.engine.capacity.signals import PathPolicy
from netqos.engine.capacity.state import INITIAL_RAISE_PERCENT, PathState, Reason
from netqos.model.levels import Level, PerLevel
from tests.property.pathmodel import GREEDY_BPS, Demand, M, Moment, Seen, run

TOTAL = 1000 * M
AUTO = PathPolicy(total_bps=TOTAL, floor_bps=505 * M, guarantees_bps=PerLevel(500 * M, 300 * M, 200 * M))
FIXED = replace(AUTO, floor_bps=930 * M)
WIDE = 2 * TOTAL
IDLE = Demand()
MINUTE, WINDOWS_A_SECOND = 120, 2


def greedy(path_bps: int, *, shows_loss: bool = True, flows: tuple[int, int, int] = (1, 1, 16)) -> Moment:
    demands = PerLevel(*(Demand(wants_bps=GREEDY_BPS, flows=count) for count in flows))
    return Moment(demands=demands, path_bps=path_bps, shows_loss=shows_loss)


def wanting(l0: int, l1: int, l2: int, *, remote_loss: float = 0.0) -> Moment:
    """Return levels with fixed demands in Mbit/s, each losing `remote_loss` elsewhere."""
    demands = (Demand(wants_bps=mbps * M, remote_loss=remote_loss) for mbps in (l0, l1, l2))
    return Moment(demands=PerLevel(*demands), path_bps=WIDE)


def at_own_limit(limit: int, others: int) -> Moment:
    """Return conditions in which L2 is one workload that always queues at its own limit."""
    l2 = Demand(wants_bps=GREEDY_BPS, queue_bps=limit * M)
    return Moment(demands=PerLevel(Demand(wants_bps=others * M), IDLE, l2), path_bps=WIDE)


def noisy(moment: Moment, count: int, noises: list[float]) -> list[Moment]:
    """Repeat the conditions with noise on every level."""
    places = [3 * place for place in range(count)]
    return [
        replace(moment, noise=PerLevel(*(noises[(place + level) % len(noises)] for level in range(3))))
        for place in places
    ]


def changes(seen: list[Seen]) -> list[Reason]:
    return [observed.step.reason for observed in seen if observed.step is not None]


def throttled_share(seen: list[Seen]) -> float:
    """Return the fraction of the time in which a probe throttled traffic."""
    return sum(observed.applied_bps < TOTAL and observed.window.backlog_share > 0 for observed in seen) / len(
        seen
    )


def last_limit(seen: list[Seen]) -> int | None:
    return seen[-1].state.limit_bps


def reported_after_s(seen: list[Seen]) -> float | None:
    """Return the seconds until a shortfall is reported or a limit is confirmed."""
    reported = (
        place
        for place, observed in enumerate(seen, start=1)
        if observed.state.shortfall or observed.state.limit_bps
    )
    return next((place / WINDOWS_A_SECOND for place in reported), None)


FEW = settings(max_examples=15)
"""Each example simulates minutes of windows."""

NOISES = st.lists(st.floats(0.99, 1.01), min_size=7, max_size=60)
POLICIES = st.sampled_from([AUTO, FIXED])


@st.composite
def steady(draw: st.DrawFn) -> Moment:
    """Draw fixed demands that fit the total together, with losses only elsewhere."""
    wants = [draw(st.integers(0, TOTAL)) for _ in Level]
    over = max(1.0, sum(wants) / (0.97 * TOTAL))
    losses = st.sampled_from([0.0, 0.0, 1e-3, 1e-2, 0.1])
    demands = [
        Demand(wants_bps=int(wanted_bps / over), flows=draw(st.integers(1, 64)), remote_loss=draw(losses))
        for wanted_bps in wants
    ]
    return Moment(demands=PerLevel(*demands), path_bps=WIDE)


@st.composite
def narrow(draw: st.DrawFn, least: float = 0.55, most: float = 0.95) -> Moment:
    """Draw greedy levels in front of a bottleneck below the total."""
    flows = draw(st.tuples(st.integers(1, 4), st.integers(1, 4), st.integers(12, 64)))
    return greedy(int(draw(st.floats(least, most)) * TOTAL), shows_loss=draw(st.booleans()), flows=flows)


@FEW
@given(steady(), NOISES, POLICIES)
@example(
    Moment(
        demands=PerLevel(
            Demand(wants_bps=200 * M),
            Demand(wants_bps=150 * M),
            Demand(wants_bps=350 * M, remote_loss=0.02),
        ),
        path_bps=WIDE,
    ),
    [1.0] * 7,
    AUTO,
)
def test_endpoint_limited_traffic_is_never_limited(
    moment: Moment, noises: list[float], policy: PathPolicy
) -> None:
    """Idle, endpoint-limited or remotely lossy traffic causes an occasional probe at most."""
    seen = run(noisy(moment, 2 * MINUTE, noises), policy)
    is_losing = any(demand.remote_loss for demand in moment.demands)
    assert all(observed.state.limit_bps is None for observed in seen)
    assert is_losing or all(observed.state.shortfall is None for observed in seen)
    assert throttled_share(seen) <= 0.15


@FEW
@given(st.integers(10, 1000), st.integers(0, 1000), NOISES, POLICIES)
def test_a_workload_at_its_own_limit_is_not_a_bottleneck(
    limit: int, others: int, noises: list[float], policy: PathPolicy
) -> None:
    seen = run(noisy(at_own_limit(limit, others), MINUTE, noises), policy)
    assert all(observed.state.limit_bps is None and observed.state.shortfall is None for observed in seen)


@FEW
@given(st.lists(st.integers(0, 1100), min_size=10, max_size=200), NOISES)
def test_varying_demand_is_not_a_plateau(totals: list[int], noises: list[float]) -> None:
    moments = [
        moment
        for total_mbps in totals
        for moment in noisy(wanting(total_mbps // 2, total_mbps // 3, total_mbps // 6), 2, noises)
    ]
    assert all(
        observed.state.limit_bps is None and observed.state.shortfall is None
        for observed in run(moments, AUTO)
    )


@FEW
@given(st.tuples(st.integers(1, 64), st.integers(1, 64), st.integers(1, 64)), NOISES, POLICIES)
def test_a_path_that_carries_the_total_is_left_alone(
    flows: tuple[int, int, int], noises: list[float], policy: PathPolicy
) -> None:
    seen = run(noisy(greedy(TOTAL, flows=flows), MINUTE, noises), policy)
    assert (changes(seen), reported_after_s(seen)) == ([], None)


@FEW
@given(narrow(), NOISES)
def test_auto_settles_below_the_bottleneck_with_every_guarantee_met(
    moment: Moment, noises: list[float]
) -> None:
    seen = run(noisy(moment, 2 * MINUTE, noises), AUTO)
    limit = last_limit(seen)
    assert limit is not None
    assert 0.9 * moment.path_bps <= limit <= 1.001 * moment.path_bps
    held = [observed.window for observed in seen if observed.applied_bps == limit][-1]
    for level in Level:
        guarantee_bps = AUTO.guarantees_bps[level] * limit / TOTAL
        assert held.rates_bps[level] >= 0.97 * guarantee_bps


@FEW
@given(narrow(least=0.55, most=0.93), NOISES, POLICIES)
def test_a_lossy_bottleneck_is_reported_within_ten_seconds(
    moment: Moment, noises: list[float], policy: PathPolicy
) -> None:
    after_s = reported_after_s(run(noisy(replace(moment, shows_loss=True), 40, noises), policy))
    assert after_s is not None
    assert after_s <= 10


@FEW
@given(narrow(least=0.965, most=0.975), NOISES)
@example(
    replace(greedy(965_068_462, flows=(1, 1, 12)), path_loss=0.005),
    [1.0, 1.0, 0.9921875, 1.0, 0.9921875, 0.9921875, 0.9921875],
)
def test_a_small_shortfall_is_trimmed_without_auto(moment: Moment, noises: list[float]) -> None:
    seen = run(noisy(moment, MINUTE, noises), FIXED)
    limit = last_limit(seen)
    assert all(observed.state.shortfall is None for observed in seen)
    assert limit is not None
    assert 0.93 * TOTAL <= limit <= moment.path_bps


@FEW
@given(narrow(most=0.9), NOISES)
def test_a_bottleneck_below_the_floor_is_not_probed(moment: Moment, noises: list[float]) -> None:
    assert changes(run(noisy(moment, MINUTE, noises), FIXED)) == []


@FEW
@given(narrow(least=0.5, most=0.99), NOISES, POLICIES)
def test_heavy_loss_never_takes_a_probe_below_the_floor(
    moment: Moment, noises: list[float], policy: PathPolicy
) -> None:
    seen = run(noisy(replace(moment, shows_loss=True, path_loss=0.3), MINUTE, noises), policy)
    assert min(observed.applied_bps for observed in seen) >= policy.floor_bps


@FEW
@given(narrow(most=0.9), NOISES)
def test_without_auto_the_total_stays_above_the_floor(moment: Moment, noises: list[float]) -> None:
    seen = run(noisy(moment, 2 * MINUTE, noises), FIXED)
    assert min(observed.applied_bps for observed in seen) >= FIXED.floor_bps


@FEW
@given(st.lists(st.one_of(steady(), narrow(least=0.2, most=1.3)), min_size=1, max_size=12), NOISES, POLICIES)
def test_the_applied_total_stays_in_range_and_moves_in_bounded_steps(
    moments: list[Moment], noises: list[float], policy: PathPolicy
) -> None:
    seen = run([noisy_moment for moment in moments for noisy_moment in noisy(moment, 60, noises)], policy)
    applied = [observed.applied_bps for observed in seen]
    assert policy.floor_bps <= min(applied)
    assert max(applied) <= TOTAL
    tried: set[int] = {TOTAL}
    for before, after in pairwise(applied):
        assert after >= min(tried) or before - after <= 0.13 * TOTAL
        tried |= {before, after}


@FEW
@given(narrow(most=0.9), NOISES)
def test_the_total_returns_soon_after_the_path_recovers(moment: Moment, noises: list[float]) -> None:
    wide = replace(moment, path_bps=WIDE)
    seen = run([*noisy(moment, MINUTE, noises), *noisy(wide, 4 * MINUTE, noises), *[wide] * 8 * MINUTE], AUTO)
    assert seen[5 * MINUTE].applied_bps >= 0.95 * TOTAL  # the last step is within the noise
    assert (last_limit(seen), seen[-1].applied_bps, seen[-1].state.shortfall) == (None, TOTAL, None)


@FEW
@given(narrow(most=0.9), NOISES)
def test_upward_probes_back_off(moment: Moment, noises: list[float]) -> None:
    """Upward probes become rarer after a limit is confirmed, and take at most 5% of ten minutes."""
    seen = run([*noisy(moment, MINUTE, noises), *noisy(moment, 10 * MINUTE, noises)], AUTO)
    above = sum(observed.applied_bps > (observed.state.limit_bps or TOTAL) for observed in seen[MINUTE:])
    assert above <= 0.05 * 10 * MINUTE


@FEW
@given(narrow(most=0.97))
def test_a_failed_upward_probe_costs_a_level_at_most_its_step(moment: Moment) -> None:
    seen = run([moment] * 5 * MINUTE, AUTO)[MINUTE:]
    assert Reason.TRY_HIGHER in changes(seen)
    for level, share_bps in zip(Level, AUTO.guarantees_at(moment.path_bps), strict=True):
        assert (
            min(observed.window.rates_bps[level] for observed in seen)
            >= share_bps - moment.path_bps * INITIAL_RAISE_PERCENT / 100
        )


@FEW
@given(narrow(most=0.9), NOISES, st.integers(1, 200))
def test_a_restart_keeps_the_confirmed_limit(moment: Moment, noises: list[float], quiet: int) -> None:
    limit = last_limit(run(noisy(moment, MINUTE, noises), AUTO))
    assume(limit is not None)
    again = run(noisy(wanting(0, 0, 0), quiet, noises), AUTO, PathState(limit_bps=limit))
    assert (changes(again), again[-1].applied_bps) == ([], limit)


@FEW
@given(narrow(most=0.9), NOISES)
def test_a_disallowed_limit_is_removed_at_once(moment: Moment, noises: list[float]) -> None:
    state = run(noisy(moment, MINUTE, noises), AUTO)[-1].state
    assume(state.limit_bps is not None)
    after = run(noisy(moment, 1, noises), FIXED, state)
    assert (changes(after), after[-1].state.applied_bps(FIXED.total_bps)) == ([Reason.OUT_OF_RANGE], TOTAL)


@FEW
@given(narrow(most=0.9), NOISES)
def test_a_policy_change_cancels_a_probe(moment: Moment, noises: list[float]) -> None:
    seen = run(noisy(moment, MINUTE, noises), AUTO)
    tried = [observed.state for observed in seen if observed.state.probe is not None]
    assume(tried)
    other = replace(AUTO, guarantees_bps=PerLevel(*reversed(tuple(AUTO.guarantees_bps))))
    after = run(noisy(wanting(0, 0, 0), 1, noises), other, tried[-1])[-1]
    assert after.step is not None
    assert after.step.reason is Reason.OTHER_POLICY
    assert (after.state.probe, after.state.windows) == (None, ())
    assert after.state.applied_bps(TOTAL) == (tried[-1].limit_bps or TOTAL)


@FEW
@given(narrow(), NOISES)
def test_the_estimator_is_deterministic(moment: Moment, noises: list[float]) -> None:
    moments = noisy(moment, MINUTE, noises)
    assert run(moments, AUTO) == run(moments, AUTO)


@FEW
@given(st.floats(0.96, 0.98), NOISES, POLICIES)
def test_unresponsive_flows_do_not_hide_a_small_shortfall(
    share: float, noises: list[float], policy: PathPolicy
) -> None:
    greedy_one = Demand(wants_bps=GREEDY_BPS)
    demands = PerLevel(greedy_one, greedy_one, replace(greedy_one, pushes=True))
    moment = Moment(demands=demands, path_bps=int(share * TOTAL))
    limit = last_limit(run(noisy(moment, 2 * MINUTE, noises), policy))
    assert limit is not None
    assert 0.9 * TOTAL <= limit <= moment.path_bps


NO_BOTTLENECK = {
    "idle": wanting(0, 0, 0),
    "128 kbit/s": Moment(demands=PerLevel(Demand(wants_bps=128_000), IDLE, IDLE), path_bps=WIDE),
    "half of the total, smooth": wanting(0, 500, 0),
    "one stream at nine tenths": wanting(900, 0, 0),
    "nearly all": wanting(300, 300, 370),
    "L0 asks for little beside bulk": wanting(50, 0, 850),
    "L0 asks for nothing beside bulk": wanting(0, 0, 900),
    "receivers limit L1": wanting(10, 600, 10),
    "clients far away lose one in a thousand": wanting(100, 600, 100, remote_loss=1e-3),
    "clients far away lose one in a hundred": wanting(100, 600, 100, remote_loss=1e-2),
    "clients far away report a gap in a tenth": wanting(100, 600, 100, remote_loss=0.1),
    "L0 loses packets far away, while L2 fills the total": Moment(
        demands=PerLevel(
            Demand(wants_bps=50 * M, remote_loss=0.01), IDLE, Demand(wants_bps=GREEDY_BPS, flows=16)
        ),
        path_bps=WIDE,
    ),
    "a workload at its own limit": at_own_limit(700, 0),
    "a workload at its own limit beside others": at_own_limit(400, 300),
    "L2 alone, greedy": Moment(demands=PerLevel(IDLE, IDLE, Demand(wants_bps=GREEDY_BPS)), path_bps=TOTAL),
    "all greedy, the path carries the total": greedy(TOTAL),
    "all greedy, the path carries more": greedy(WIDE),
}


MANY_CLIENTS = [0.95, 1.04, 0.99, 1.06, 0.96, 1.01, 0.94, 1.05, 1.0, 0.97, 1.03]
"""The variation of the total rate of many distant clients."""


@pytest.mark.parametrize("policy", [AUTO, FIXED], ids=["auto", "fixed"])
@pytest.mark.parametrize("name", NO_BOTTLENECK)
def test_no_false_alarm(name: str, policy: PathPolicy) -> None:
    noises = MANY_CLIENTS if "clients" in name else [1.0]
    seen = run(noisy(NO_BOTTLENECK[name], 10 * MINUTE, noises), policy)
    assert all(observed.state.limit_bps is None and observed.state.shortfall is None for observed in seen)
    assert throttled_share(seen) <= 0.05


@pytest.mark.parametrize("shows_loss", [True, False], ids=["losing", "lossless"])
@pytest.mark.parametrize("percent", [60, 70, 80, 90, 95, 97])
def test_auto_follows_a_range_of_bottlenecks(percent: int, shows_loss: bool) -> None:
    path_bps = TOTAL * percent // 100
    limit = last_limit(run([greedy(path_bps, shows_loss=shows_loss)] * MINUTE, AUTO))
    assert limit is not None
    assert 0.93 * path_bps <= limit <= path_bps


def with_l0(moment: Moment, demand: Demand) -> Moment:
    return replace(moment, demands=replace(moment.demands, l0=demand, l1=IDLE))


@pytest.mark.parametrize("trickle", [0, M])
@pytest.mark.parametrize("alone", [24, 20 * MINUTE])
def test_a_service_that_starts_after_a_batch_job_skips_the_backoff(trickle: int, alone: int) -> None:
    batch = with_l0(greedy(800 * M), Demand(wants_bps=trickle))
    assert last_limit(run([batch] * alone + [greedy(800 * M)] * 50, AUTO)) is not None


@pytest.mark.parametrize("remote_loss", [0.0, 0.01])
@pytest.mark.parametrize("windows", [2, 4, 6, 9, 14, 30])
def test_an_intermittent_service_does_not_keep_the_total_low(windows: int, remote_loss: float) -> None:
    on, off = (
        with_l0(greedy(WIDE), Demand(wants_bps=mbps * M, remote_loss=remote_loss)) for mbps in (550, 5)
    )
    moments = ([on] * windows + [off] * windows) * (3 * MINUTE // windows)
    seen = run(moments, AUTO, PathState(limit_bps=760 * M))
    assert all(observed.state.limit_bps is None for observed in seen[2 * MINUTE :])


@pytest.mark.parametrize("percent", [10, 45])
def test_a_bottleneck_far_below_the_total_is_reported_but_not_probed(percent: int) -> None:
    seen = run([greedy(TOTAL * percent // 100)] * 20, AUTO)
    assert (seen[-1].state.shortfall is not None, changes(seen)) == (True, [])
