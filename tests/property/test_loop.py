"""Invariants of the control loop on the fluid HTB model, under arbitrary traffic and faults."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from netqos.engine.control import host_traffic
from netqos.engine.control.rounds import decide
from netqos.engine.control.state import LoopPolicy, Peak, UnitState
from netqos.engine.control.step import step_bps
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import Decision
from netqos.simulation.flows import Demand, Kind
from netqos.simulation.htb import Member
from netqos.simulation.link import FluidLoop, FluidUnit, Traffic
from tests.property import fluids
from tests.property.fluids import RX, TX

HOLD_S = 1.0
TICKS_TO_RAISE = 6
"""One tick for the first sample, one for the change, and the four whose lowest need counts."""


def effective(decision: Decision, policy: LoopPolicy) -> LoopPolicy:
    """Return the policy that a decision was made under: fitted into the room, if there is one."""
    if decision.room_bps is None or decision.room_bps == policy.total_bps:
        return policy
    return replace(
        policy, total_bps=decision.room_bps, bands=host_traffic.fit_bands(policy.bands, decision.room_bps)
    )


def check(decision: Decision, policy: LoopPolicy) -> None:
    bands = effective(decision, policy).bands
    for level in Level:
        assert bands[level].guarantee_bps <= decision.ceilings_bps[level] <= bands[level].ceiling_bps


def applied(decision: Decision) -> tuple[object, ...]:
    return decision.ceilings_bps, decision.room_bps, decision.guarantees_bps


@fluids.examples(50)
@given(fluids.lending() | fluids.policing(), st.booleans(), st.data())
def test_invariants_hold_at_every_tick(policy: LoopPolicy, beside: bool, data: st.DataObject) -> None:
    """Ceilings stay within their bands, the step is pure, and `changed` is exact, despite faults and new policies."""
    unit = RX if beside else TX
    traffic = data.draw(fluids.traffic_of(policy, beside=beside))
    others = data.draw(st.lists(st.sampled_from([fluids.lending(), fluids.policing()]), max_size=2))
    later = [replace(data.draw(other), lends=policy.lends, headroom=policy.headroom) for other in others]
    fluid = FluidUnit(unit, policy, traffic, step_s=fluids.STEP_S)
    loop = FluidLoop(
        [fluid],
        {unit: policy},
        mishaps=data.draw(fluids.mishaps()),
        tells_levels=not policy.lends,
    )

    def change(now_s: float) -> None:
        if later and now_s > 0.4 * (3 - len(later)):
            loop.policies = {unit: later.pop()}
            fluid.plan(loop.policies[unit])

    before, last = loop.steering, None
    for tick in loop.ticks(1.2, between=change):
        assert decide(before, tick.samples, loop.policies) == (loop.steering, tick.decisions)
        (sample,) = tick.samples
        base = before.states[unit].base
        if base is not None and any(
            now < then for now, then in zip(sample.level_bytes, base.level_bytes, strict=True)
        ):
            assert tick.decisions == ()
            assert loop.steering.states[unit].base == sample
        for decision in tick.decisions:
            check(decision, loop.policies[unit])
            assert decision.changed == (last is None or applied(decision) != applied(last))
            last = decision
        before = loop.steering


@st.composite
def steady(draw: st.DrawFn, policy: LoopPolicy) -> Traffic:
    """Draw one workload per level: silent, greedy or at a constant rate."""
    demands = {}
    for level in Level:
        share = draw(st.sampled_from([0, None]) | fluids.permille(20, 1500))
        if share is None:
            demands[level.name] = (Demand(),)
        elif share:
            demands[level.name] = (Demand(kind=Kind.UDP, rate_bps=policy.total_bps * share // 1000),)
    members = tuple(Member(name=level.name, level=level) for level in Level)
    return Traffic(members=members, demands=demands)


def between(low: int, high: int) -> st.SearchStrategy[int]:
    return fluids.permille(0, 1000).map(lambda thousandths: low + (high - low) * thousandths // 1000)


@st.composite
def states(draw: st.DrawFn, policy: LoopPolicy) -> UnitState:
    """Draw any state that an earlier policy, other traffic or another version could have left."""

    def some_bps() -> PerLevel[int]:
        return PerLevel(*(draw(between(band.guarantee_bps, band.ceiling_bps)) for band in policy.bands))

    def needs() -> PerLevel[int]:
        return PerLevel(*(draw(between(0, band.ceiling_bps)) for band in policy.bands))

    past_s = st.floats(-5, 0)
    return UnitState(
        policy=draw(st.sampled_from([None, policy])),
        contention=draw(st.booleans()),
        calm_since_s=draw(st.none() | past_s),
        needs=tuple(needs() for _ in range(draw(st.integers(0, 4)))),
        ceilings_bps=some_bps(),
        wanted_bps=draw(st.none() | st.just(some_bps())),
        wanted_since_s=draw(past_s),
        peak=draw(st.none() | st.builds(Peak, past_s, st.just(some_bps().l0))),
    )


def ceilings(
    policy: LoopPolicy, traffic: Traffic, state: UnitState | None, *, end_s: float
) -> list[Decision]:
    unit = FluidUnit(TX, policy, traffic, step_s=fluids.STEP_S)
    begin = {} if state is None else {TX: state}
    if state is not None and state.ceilings_bps is not None:
        unit.tree.lend(state.ceilings_bps.l0) if policy.lends else unit.tree.police(state.ceilings_bps)
    loop = FluidLoop([unit], {TX: policy}, states=begin, tells_levels=not policy.lends)
    return [decision for tick in loop.ticks(end_s) for decision in tick.decisions]


def is_between_thresholds(decision: Decision, policy: LoopPolicy) -> bool:
    """Return whether the load is in the hysteresis range, where the contention state does not change."""
    load = sum(decision.rates_bps) / policy.total_bps
    return 0.99 * policy.leave <= load <= 1.01 * policy.enter


@fluids.examples(50)
@given(fluids.lending() | fluids.policing(), st.data())
def test_converges_from_any_state(policy: LoopPolicy, data: st.DataObject) -> None:
    """Under steady traffic, guarantees are met after six ticks and the ceilings are right after two holds."""
    traffic = data.draw(steady(policy))
    settled = ceilings(policy, traffic, None, end_s=3.0)[-1]
    from_any = ceilings(policy, traffic, data.draw(states(policy)), end_s=3.0)
    near_bps = step_bps(policy.total_bps, policy.headroom) + 1000
    for decision in from_any[TICKS_TO_RAISE:]:
        for level in Level:
            expected_bps = min(policy.bands[level].guarantee_bps, settled.rates_bps[level])
            assert decision.rates_bps[level] >= expected_bps - near_bps
    for decision in from_any:
        if decision.contention is not settled.contention:
            assert is_between_thresholds(decision, policy) or decision.at_s <= 2 * HOLD_S + 0.2
        elif decision.at_s > 2 * HOLD_S + 0.2:
            for level in Level:
                assert abs(decision.ceilings_bps[level] - settled.ceilings_bps[level]) <= near_bps


@fluids.examples(40)
@given(fluids.lending(), st.data())
def test_a_new_policy_applies_at_once(policy: LoopPolicy, data: st.DataObject) -> None:
    """Within 0.2 s of a change under traffic, each level gets its new guarantee and keeps to its new ceiling."""
    later = data.draw(fluids.lending())
    traffic = data.draw(steady(later))
    unit = FluidUnit(TX, policy, traffic, step_s=fluids.STEP_S)
    loop = FluidLoop([unit], {TX: policy})
    course = fluids.Course([], [])

    def change(now_s: float) -> None:
        if loop.policies[TX] is policy and now_s >= 1.0:
            loop.policies = {TX: later}
            unit.plan(later)

    for tick in loop.ticks(2.0, between=change):
        if tick.at_s >= 1.2:
            course.at_s.append(tick.at_s)
            course.sent.append(unit.sent)
    settled = ceilings(later, traffic, None, end_s=2.0)[-1].rates_bps
    slack_bps = 0.02 * later.total_bps
    for level in Level:
        rates = course.windows(level, 0.1)
        assert min(rates) >= min(later.bands[level].guarantee_bps, settled[level]) - slack_bps
        assert max(rates) <= later.bands[level].ceiling_bps + slack_bps
    assert sum(course.sent[-1]) - sum(course.sent[0]) <= 1.02 * later.total_bps / 8 * (2.0 - course.at_s[0])


@fluids.examples(30)
@given(fluids.lending(), st.data())
def test_l0_may_use_what_others_left_in_any_of_four_ticks(policy: LoopPolicy, data: st.DataObject) -> None:
    """The bound is computed from the decisions alone."""
    traffic = data.draw(fluids.traffic_of(policy))
    decisions = ceilings(policy, traffic, None, end_s=2.0)
    bands = policy.bands

    def kept(decision: Decision, level: Level) -> int:
        effective = bands[level].guarantee_bps
        return effective if decision.backlogged[level] else min(decision.rates_bps[level], effective)

    for index, decision in enumerate(decisions):
        last = decisions[max(0, index - 3) : index + 1]
        needed = sum(
            min(kept(recent_decision, level) for recent_decision in last) for level in (Level.L1, Level.L2)
        )
        assert decision.ceilings_bps.l0 >= min(bands.l0.ceiling_bps, policy.total_bps - needed)


@st.composite
def around_a_threshold(draw: st.DrawFn, policy: LoopPolicy) -> Traffic:
    """Draw demand that varies by 1% of the total to either side of a threshold."""
    total = policy.total_bps
    mover = draw(st.sampled_from(Level))
    bands = policy.bands
    others: dict[Level, int | None] = {
        level: draw(
            st.sampled_from([0, None]) | between(total // 100, max(total // 50, bands[level].guarantee_bps))
        )
        for level in Level
        if level is not mover
    }
    beside = sum(rate or 0 for rate in others.values())
    middles = [round(total * fraction) - beside for fraction in (0.85, 0.90, 0.95, 1.0)]
    middles += [bands[mover].guarantee_bps, bands[mover].guarantee_bps * 98 // 100, bands[mover].ceiling_bps]
    middle = draw(
        st.sampled_from([rate_bps for rate_bps in middles if rate_bps > total // 20] or [total // 2])
    )
    every = draw(st.sampled_from([0.04, 0.1, 0.22, 0.5, 1.0]))
    swing = Demand(kind=Kind.UDP, rate_bps=total // 50, every_s=every, on_s=every / 2)
    demands: dict[str, tuple[Demand, ...]] = {}
    demands[mover.name] = (Demand(kind=Kind.UDP, rate_bps=middle - total // 100), swing)
    for level, rate in others.items():
        if rate != 0:
            kind = Kind.GREEDY if rate is None else Kind.UDP
            demands[level.name] = (Demand(kind=kind, rate_bps=rate),)
    return Traffic(members=tuple(Member(name=level.name, level=level) for level in Level), demands=demands)


@fluids.examples(50)
@given(fluids.lending() | fluids.policing(), st.data())
def test_no_oscillation(policy: LoopPolicy, data: st.DataObject) -> None:
    """After the first second, demand that varies around a threshold causes at most two changes in any second."""
    decisions = ceilings(policy, data.draw(around_a_threshold(policy)), None, end_s=5.0)
    moments = [decision.at_s for decision in decisions if decision.changed and decision.at_s > 1.0]
    assert all(later - first > 1.0 for first, later in zip(moments, moments[2:], strict=False))
    turns = [
        later.at_s for earlier, later in pairwise(decisions) if earlier.contention is not later.contention
    ]
    assert all(later - first >= HOLD_S for first, later in zip(turns, turns[2:], strict=False))


@fluids.examples(20)
@given(fluids.lending(), st.sampled_from([0.06, 0.1, 0.3, 0.7, 1.4]))
def test_load_that_crosses_both_thresholds_starts_contention_once(policy: LoopPolicy, every_s: float) -> None:
    """The load alternates between 80% and 97%, and each low period is shorter than the hold."""
    open_policy = replace(
        policy, bands=policy.bands.map(lambda band: replace(band, ceiling_bps=policy.total_bps))
    )
    low = Demand(kind=Kind.UDP, rate_bps=policy.total_bps * 80 // 100)
    more = Demand(kind=Kind.UDP, rate_bps=policy.total_bps * 17 // 100, every_s=every_s, on_s=every_s / 2)
    traffic = Traffic(members=(Member(name="L1", level=Level.L1),), demands={"L1": (low, more)})
    decisions = ceilings(open_policy, traffic, None, end_s=5.0)
    assert sum(before.contention is not after.contention for before, after in pairwise(decisions)) <= 1
