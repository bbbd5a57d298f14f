"""Properties of the allocation algorithm for any input."""

from __future__ import annotations

from dataclasses import dataclass, replace

from hypothesis import given
from hypothesis import strategies as st

from netqos.engine.control.allocate import allocate, needs_bps
from netqos.model.desired import Band
from netqos.model.levels import Level, PerLevel
from tests.property import strategies


@dataclass(frozen=True)
class Situation:
    total: int
    bands: PerLevel[Band]
    rates: PerLevel[int]
    backlogged: PerLevel[bool]
    headroom: float

    @property
    def needs(self) -> PerLevel[int]:
        return needs_bps(
            bands=self.bands, rates_bps=self.rates, backlogged=self.backlogged, headroom=self.headroom
        )

    @property
    def ceilings(self) -> PerLevel[int]:
        return allocate(total_bps=self.total, bands=self.bands, needs=self.needs)

    def with_rate(self, level: Level, rate: int) -> Situation:
        return replace(self, rates=replace(self.rates, **{level.name.lower(): rate}))


@st.composite
def situations(draw: st.DrawFn) -> Situation:
    total = draw(strategies.totals())
    return Situation(
        total,
        draw(strategies.bands(total)),
        draw(strategies.rates(total)),
        draw(strategies.flags()),
        draw(strategies.headrooms()),
    )


@given(situations())
def test_each_ceiling_is_between_guarantee_and_own_ceiling(case: Situation) -> None:
    for level in Level:
        assert case.bands[level].guarantee_bps <= case.ceilings[level] <= case.bands[level].ceiling_bps


@given(situations())
def test_equal_input_gives_equal_output(case: Situation) -> None:
    assert case.ceilings == case.ceilings


@given(situations())
def test_a_level_may_use_all_that_higher_levels_and_guarantees_leave(case: Situation) -> None:
    """An independent formula: higher levels take their whole need, lower levels their need up to the guarantee."""
    for level in Level:
        above = sum(case.needs[other] for other in Level if other.value < level.value)
        below = sum(
            min(case.needs[other], case.bands[other].guarantee_bps)
            for other in Level
            if other.value > level.value
        )
        left = case.total - above - below
        assert case.ceilings[level] >= min(left, case.bands[level].ceiling_bps)


@given(situations())
def test_the_allocation_is_work_conserving(case: Situation) -> None:
    used = sum(min(ceiling, need) for ceiling, need in zip(case.ceilings, case.needs, strict=True))
    assert used >= min(case.total, sum(case.needs))


@given(situations())
def test_no_bandwidth_is_allocated_twice(case: Situation) -> None:
    """The ceilings of backlogged levels add up to at most the total, apart from L0's floor."""
    greedy = replace(case, backlogged=PerLevel(True, True, True))
    floor = max(0, 5_000_000 - case.bands.l0.guarantee_bps)
    assert sum(greedy.ceilings) <= case.total + floor


@given(situations(), st.sampled_from(Level), st.data())
def test_more_traffic_of_one_level_never_raises_a_lower_one(
    case: Situation, level: Level, data: st.DataObject
) -> None:
    more = data.draw(st.integers(case.rates[level], 2 * case.total))
    before, after = case.ceilings, case.with_rate(level, more).ceilings
    for other in Level:
        if other.value > level.value:
            assert after[other] <= before[other]
    if level is not Level.L0:
        assert after.l0 <= before.l0


@given(situations(), st.data())
def test_the_ceiling_of_a_level_does_not_depend_on_its_own_traffic(
    case: Situation, data: st.DataObject
) -> None:
    level = data.draw(st.sampled_from((Level.L0, Level.L2)))
    other_rate = data.draw(st.integers(0, 2 * case.total))
    assert case.with_rate(level, other_rate).ceilings[level] == case.ceilings[level]
