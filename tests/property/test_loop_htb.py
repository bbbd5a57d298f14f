"""The control loop compared with static HTB, on the same fluid tree and traffic."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.engine.control.allocate import shares_bps
from netqos.engine.control.shared_total import FLOOR_PERCENT, HEADROOM, STEPS
from netqos.engine.control.state import LoopPolicy
from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from netqos.simulation.flows import Demand, Kind
from netqos.simulation.htb import Member
from netqos.simulation.link import FluidLoop, FluidUnit, Traffic
from netqos.testing.states import M, bands
from tests.property import fluids
from tests.property.fluids import TX, TX1, Course

WORST_SHARE = 0.015
"""The allowed loss in any second, when L1 and L2 together are guaranteed at most three quarters of the total."""

TICK_S = 0.02
MEMBERS = tuple(Member(name=level.name, level=level) for level in Level)


@st.composite
def usual(draw: st.DrawFn) -> LoopPolicy:
    """L1 and L2 are guaranteed at most three quarters of the total."""
    total = draw(fluids.totals())
    bands = draw(fluids.bands_of(total, most_kept=750))
    return LoopPolicy(total_bps=total, bands=bands, lends=True, headroom=0.0)


@st.composite
def pausing(draw: st.DrawFn, guarantee_bps: int, every_s: float | None) -> Demand:
    """Draw an intermittent source. Rates within 2% below the guarantee are a known exception (docs/loop.md)."""
    share = draw(st.none() | st.sampled_from([0.3, 0.7, 0.95, 1.05, 1.6, 4.0]))
    return Demand(
        kind=Kind.GREEDY if share is None else Kind.UDP,
        rate_bps=None if share is None else round(guarantee_bps * share),
        start_s=draw(st.sampled_from([0.0, 0.033, 0.2])),
        every_s=every_s,
        on_s=0.0 if every_s is None else every_s * draw(st.sampled_from([0.1, 0.3, 0.5, 0.7, 0.9])),
    )


def intervals() -> st.SearchStrategy[float | None]:
    return st.none() | st.sampled_from([0.02, 0.05, 0.1, 0.14, 0.2, 0.25, 0.4, 0.7, 1.0, 1.3, 2.1])


@st.composite
def pauses(draw: st.DrawFn, policy: LoopPolicy) -> Traffic:
    """Draw a greedy L0, with L1 and L2 pausing together or independently."""
    every_s = draw(intervals())
    together = draw(st.booleans())
    demands = {"L0": (Demand(),)}
    for level in (Level.L1, Level.L2):
        own_s = every_s if together else draw(intervals())
        demands[level.name] = (draw(pausing(policy.bands[level].guarantee_bps, own_s)),)
    return Traffic(members=MEMBERS, demands=demands)


def courses(policy: LoopPolicy, traffic: Traffic, *, end_s: float) -> tuple[Course, Course]:
    """Return each level's traffic under the loop and under static HTB."""
    controlled, static = (FluidUnit(TX, policy, traffic, step_s=fluids.STEP_S) for _ in range(2))
    runs = Course([], []), Course([], [])
    for tick in FluidLoop([controlled], {TX: policy}).ticks(end_s):
        static.run_until(tick.at_s)
        for course, unit in zip(runs, (controlled, static), strict=True):
            course.at_s.append(tick.at_s)
            course.sent.append(unit.sent)
    return runs


@fluids.examples(60)
@given(usual(), st.data())
def test_no_level_is_worse_off_than_under_static_htb(policy: LoopPolicy, data: st.DataObject) -> None:
    """The tolerance is 1.5% of any second: L0 gets the bandwidth of a pausing level one tick late, once per second."""
    assert_no_worse(policy, data.draw(pauses(policy)))


def assert_no_worse(policy: LoopPolicy, traffic: Traffic) -> None:
    controlled, static = courses(policy, traffic, end_s=3.0)
    for level in Level:
        lacking_bps = fluids.lacking(controlled, static, level, within_s=1.0) * 8
        unseen_bps = reserved_in_unseen_pauses(policy, traffic) if level is Level.L0 else 0
        assert lacking_bps <= WORST_SHARE * policy.total_bps + unseen_bps


def reserved_in_unseen_pauses(policy: LoopPolicy, traffic: Traffic) -> float:
    """Return what L0 cannot borrow from levels that pause within every tick: the loop reserves their mean."""
    reserved_bps = 0.0
    for level in (Level.L1, Level.L2):
        (demand,) = traffic.demands[level.name]
        if demand.every_s is not None and demand.every_s <= TICK_S:
            duty = demand.on_s / demand.every_s
            reserved_bps += policy.bands[level].guarantee_bps * duty * (1 - duty)
    return reserved_bps


def test_pauses_shorter_than_a_tick_cost_l0_only_borrowed_bandwidth() -> None:
    levels = PerLevel(
        *(Band(guarantee_bps=mbps * M, ceiling_bps=60 * M, enabled=True) for mbps in (15, 0, 45))
    )
    pulses = Demand(kind=Kind.UDP, rate_bps=43 * M, every_s=TICK_S, on_s=TICK_S / 2)
    demands = {"L0": (Demand(),), "L1": (Demand(every_s=TICK_S, on_s=TICK_S / 10),), "L2": (pulses,)}
    policy = LoopPolicy(total_bps=60 * M, bands=levels, lends=True, headroom=0.0)
    assert_no_worse(policy, Traffic(members=MEMBERS, demands=demands))


@pytest.mark.parametrize(
    ("every_s", "on_s"), [(0.1, 0.05), (0.2, 0.1), (0.25, 0.2), (0.25, 0.05), (0.9, 0.4), (1.0, 0.5)]
)
def test_pauses_of_both_levels_cost_one_tick_and_few_writes(every_s: float, on_s: float) -> None:
    """With guarantees of 500, 300 and 200, one tick of the reserved bandwidth is 1% of a second."""
    pause = Demand(every_s=every_s, on_s=on_s)
    traffic = Traffic(members=MEMBERS, demands={"L0": (Demand(),), "L1": (pause,), "L2": (pause,)})
    policy = LoopPolicy(
        total_bps=1000 * M,
        bands=bands((500 * M, 300 * M, 200 * M), (1000 * M, 800 * M, 1000 * M)),
        lends=True,
        headroom=0.0,
    )
    controlled, static = courses(policy, traffic, end_s=3.0)
    assert fluids.lacking(controlled, static, Level.L0, within_s=1.0) * 8 / policy.total_bps <= 0.011
    unit = FluidUnit(TX, policy, traffic, step_s=fluids.STEP_S)
    ticks = list(FluidLoop([unit], {TX: policy}).ticks(3.0))
    assert sum(decision.changed for tick in ticks for decision in tick.decisions) <= 3


@fluids.examples(30)
@given(fluids.lending(), st.data())
def test_the_cost_is_one_tick_of_the_reserved_bandwidth(policy: LoopPolicy, data: st.DataObject) -> None:
    """This bound holds for any guarantees."""
    kept_bps = policy.bands.l1.guarantee_bps + policy.bands.l2.guarantee_bps
    bound = 1.1 * TICK_S * kept_bps / policy.total_bps + 0.001
    controlled, static = courses(policy, data.draw(pauses(policy)), end_s=3.0)
    for level in Level:
        assert fluids.lacking(controlled, static, level, within_s=1.0) * 8 / policy.total_bps <= bound


@fluids.examples(25)
@given(fluids.lending(), st.data())
def test_tcp_fares_as_under_static_htb(policy: LoopPolicy, data: st.DataObject) -> None:
    """Losses fall at different times in the two runs, so only the means over two seconds are compared."""
    traffic = data.draw(fluids.traffic_of(policy, (Kind.TCP,)))
    controlled, static = courses(policy, traffic, end_s=2.0)
    for level in Level:
        got, would = (course.sent[-1][level] * 8 / 2.0 for course in (controlled, static))
        assert got >= would - 0.03 * policy.total_bps


@fluids.examples(30)
@given(fluids.lending(), st.sampled_from(Level), st.data())
def test_a_returning_level_gets_its_guarantee_at_once(
    policy: LoopPolicy, level: Level, data: st.DataObject
) -> None:
    """This holds in every 100 ms after its first tick, whatever the other levels do."""
    every_s = data.draw(st.sampled_from([0.5, 0.8, 1.7]))
    others = {
        other: (data.draw(pausing(policy.bands[other].guarantee_bps, data.draw(intervals()))),)
        for other in Level
    }
    back = Demand(every_s=every_s, on_s=every_s * 0.6)
    demands = {other.name: (back,) if other is level else others[other] for other in Level}
    controlled, _ = courses(policy, Traffic(members=MEMBERS, demands=demands), end_s=3.0)
    guarantee_bps = policy.bands[level].guarantee_bps
    for start_s, rate_bps in zip(controlled.at_s, controlled.windows(level, 0.1), strict=False):
        since_s = start_s % every_s
        if since_s >= TICK_S and since_s + 0.15 <= back.on_s:
            assert rate_bps >= 0.95 * guarantee_bps - 200_000


@st.composite
def spread(draw: st.DrawFn, policy: LoopPolicy, count: int) -> list[Traffic]:
    """Draw a steady demand for each level on each uplink: none, greedy or a constant rate."""

    def demand() -> tuple[Demand, ...]:
        share = draw(st.sampled_from([0, None]) | fluids.permille(50, 1000))
        if share is None:
            return (Demand(),)
        rate = policy.total_bps * share // 1000
        return (Demand(kind=Kind.UDP, rate_bps=rate),) if rate else ()

    return [Traffic(members=MEMBERS, demands={level.name: demand() for level in Level}) for _ in range(count)]


def wanted(traffic: Traffic, level: Level, policy: LoopPolicy) -> int:
    demands = traffic.demands[level.name]
    top = policy.bands[level].ceiling_bps
    return sum(top if demand.rate_bps is None else min(demand.rate_bps, top) for demand in demands)


def steady_bps(traffic: Traffic) -> Iterator[int]:
    """Return the rates of the constant-rate sources."""
    return (
        demand.rate_bps
        for demands in traffic.demands.values()
        for demand in demands
        if demand.rate_bps is not None
    )


@fluids.examples(20)
@given(fluids.lending(), st.data())
def test_uplinks_of_one_total_give_each_level_what_one_link_would(
    policy: LoopPolicy, data: st.DataObject
) -> None:
    """The shares never exceed the total, and each level gets what it would on one link.

    The tolerance covers the minimum share, the rounding to steps and each uplink's demand margin. That counts both
    ways: a level on one uplink loses it, and a greedy level on the uplink that holds it borrows it.
    """
    shared = LoopPolicy(
        total_bps=policy.total_bps, bands=policy.bands, lends=True, headroom=0.0, is_shared=True
    )
    traffics = data.draw(spread(shared, 2))
    units = [
        FluidUnit(unit, shared, traffic, step_s=fluids.STEP_S)
        for unit, traffic in zip((TX, TX1), traffics, strict=True)
    ]
    loop = FluidLoop(units, dict.fromkeys((TX, TX1), shared), tells_levels=True)
    middle: list[PerLevel[float]] = []
    began_s = 0.0
    for tick in loop.ticks(3.0):
        parts = [loop.steering.sharing.shares[unit].total_bps for unit in (TX, TX1)]
        assert sum(parts) <= shared.total_bps
        if not middle and tick.at_s >= 1.5:
            middle, began_s = [unit.sent for unit in units], tick.at_s
    needs = PerLevel(*(sum(wanted(traffic, level, shared) for traffic in traffics) for level in Level))
    allocated = shares_bps(total_bps=shared.total_bps, bands=shared.bands, needs=needs)
    slack_bps = shared.total_bps * (FLOOR_PERCENT / 100 + 2 / STEPS)
    reserve_bps = sum(HEADROOM * rate for traffic in traffics for rate in steady_bps(traffic))
    for level in Level:
        sent = sum(unit.sent[level] - before[level] for unit, before in zip(units, middle, strict=True))
        rate_bps = sent * 8 / (units[0].now_s - began_s)
        guaranteed_bps = min(shared.bands[level].guarantee_bps, needs[level])
        assert rate_bps >= guaranteed_bps - slack_bps
        assert abs(rate_bps - allocated[level]) <= slack_bps + reserve_bps
