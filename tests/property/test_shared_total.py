"""Properties of dividing one total among uplinks, under any needs and traffic."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from hypothesis import given, settings
from hypothesis import strategies as st

from netqos.engine.control.shared_total import (
    FLOOR_PERCENT,
    NEED_HISTORY_TICKS,
    NO_SHARING,
    STEPS,
    Share,
    divide,
    portions,
    update_shares,
)
from netqos.engine.control.state import LoopPolicy
from netqos.model.desired import Band
from netqos.model.ids import IfName
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.traffic import Unit, UnitSample
from netqos.testing.states import bands
from tests.property import fluids

M = 1_000_000
TICK_S = 0.02


@st.composite
def totals_and_bands(draw: st.DrawFn) -> tuple[int, PerLevel[Band]]:
    total = draw(st.integers(10 * M, 100_000 * M))
    m1 = draw(st.integers(0, total * 49 // 100))
    m2 = draw(st.integers(0, total * 99 // 100 - m1))
    ceilings = [draw(st.integers(max(least, total // 4), total)) for least in (total - m1 - m2, m1, m2)]
    guarantees = (total - m1 - m2, m1, m2)
    return total, PerLevel(
        *(
            Band(guarantee_bps=guarantee_bps, ceiling_bps=two)
            for guarantee_bps, two in zip(guarantees, ceilings, strict=True)
        )
    )


@st.composite
def needs_of(draw: st.DrawFn, bands: PerLevel[Band], count: int) -> list[PerLevel[int]]:
    def need(level: Level) -> int:
        return draw(st.sampled_from([0, bands[level].ceiling_bps]) | st.integers(0, bands[level].ceiling_bps))

    return [PerLevel(need(Level.L0), need(Level.L1), need(Level.L2)) for _ in range(count)]


@given(totals_and_bands(), st.integers(1, 25), st.data())
def test_shares_add_up_to_the_total(
    policy_values: tuple[int, PerLevel[Band]], count: int, data: st.DataObject
) -> None:
    total, bands = policy_values
    shares = divide(total_bps=total, bands=bands, needs=data.draw(needs_of(bands, count)))
    assert sum(share.total_bps for share in shares) == total
    least = min(total * FLOOR_PERCENT // 100, total // count)
    assert all(share.total_bps >= least for share in shares)
    for level in Level:
        assert sum(share.bands[level].guarantee_bps for share in shares) <= bands[level].guarantee_bps
    for share in shares:
        assert sum(band.guarantee_bps for band in share.bands) <= share.total_bps
        assert all(band.guarantee_bps <= band.ceiling_bps <= share.total_bps for band in share.bands)


@given(totals_and_bands(), st.integers(2, 5), st.data())
def test_a_need_within_the_guarantees_is_satisfied(
    policy_values: tuple[int, PerLevel[Band]], count: int, data: st.DataObject
) -> None:
    """An uplink loses no guaranteed bandwidth to the others, apart from their minimum shares."""
    total, bands = policy_values
    needs = data.draw(needs_of(bands, count))
    mine = [min(need, band.guarantee_bps) for need, band in zip(needs[0], bands, strict=True)]
    needs = [PerLevel(*mine), *(PerLevel(0, 0, 0) for _ in needs[1:-1]), needs[-1]]
    if any(needs[-1][level] and mine[level.value] for level in Level):
        needs[-1] = PerLevel(*(0 if own else need for own, need in zip(mine, needs[-1], strict=True)))
    share = divide(total_bps=total, bands=bands, needs=needs)[0]
    floors = (count - 1) * (total * FLOOR_PERCENT // 100)
    assert share.total_bps >= sum(mine) - floors - count


@given(st.integers(0, 10**12), st.lists(st.integers(0, 10**12), min_size=1, max_size=30))
def test_portions_follow_need(amount: int, needs: list[int]) -> None:
    parts = portions(amount, needs)
    assert sum(parts) == amount
    for less, more in pairwise(sorted(range(len(needs)), key=lambda index: needs[index])):
        assert parts[less] <= parts[more] + 3 * len(needs)


@given(totals_and_bands(), st.data())
def test_capacity_that_one_uplink_cannot_use_goes_to_the_others(
    policy_values: tuple[int, PerLevel[Band]], data: st.DataObject
) -> None:
    total, bands = policy_values
    most = data.draw(st.integers(total // 10, total))
    needs = data.draw(needs_of(bands, 2))
    shares = divide(total_bps=total, bands=bands, needs=needs, most_bps=[most, None])
    assert shares[0].total_bps <= most
    assert total - 20 <= sum(share.total_bps for share in shares) <= total


class Uplink:
    """An idealised HTB under constant demand: guarantees first, then the remainder in the order L0, L1, L2."""

    def __init__(self, name: str, demand: PerLevel[int]) -> None:
        self.unit = Unit(Direction.TX, IfName(name))
        self.demand = demand
        self.sample = UnitSample(unit=self.unit, taken_at_s=0.0, level_bytes=PerLevel(0, 0, 0))

    def send(self, total_bps: int, bands: PerLevel[Band], *, exact: bool) -> PerLevel[int]:
        wanted = [min(want, band.ceiling_bps) for want, band in zip(self.demand, bands, strict=True)]
        passed = [min(want, band.guarantee_bps) for want, band in zip(wanted, bands, strict=True)]
        for index, want in enumerate(wanted):
            passed[index] += min(want - passed[index], total_bps - sum(passed))
        waiting = [got < want for got, want in zip(passed, self.demand, strict=True)]
        self.sample = UnitSample(
            unit=self.unit,
            taken_at_s=self.sample.taken_at_s + TICK_S,
            level_bytes=PerLevel(
                *(
                    before + round(bps * TICK_S / 8)
                    for before, bps in zip(self.sample.level_bytes, passed, strict=True)
                )
            ),
            backlogged=any(waiting),
            level_backlogged=PerLevel(*waiting) if exact else None,
        )
        return PerLevel(*passed)


def run(
    uplinks: Sequence[Uplink], policy: LoopPolicy, ticks: int, *, exact: bool = True
) -> list[dict[Unit, Share]]:
    sharing, history = NO_SHARING, []
    policies = {uplink.unit: policy for uplink in uplinks}
    for _ in range(ticks):
        sharing, _narrowed = update_shares(sharing, [uplink.sample for uplink in uplinks], policies)
        for uplink in uplinks:
            share = sharing.shares[uplink.unit]
            uplink.send(share.total_bps, share.bands, exact=exact)
        history.append(dict(sharing.shares))
    return history


@st.composite
def coarse_totals_and_bands(draw: st.DrawFn) -> tuple[int, PerLevel[Band]]:
    """Draw guarantees of 0 or at least 2%. With tiny ones, rounding to whole bytes per tick would dominate."""
    total = draw(st.integers(100 * M, 100_000 * M))
    m1, m2 = (draw(st.just(0) | st.integers(total // 50, total * 45 // 100)) for _ in range(2))
    guarantees = (total - m1 - m2, m1, m2)
    ceilings = [draw(st.integers(max(least, total // 4), total)) for least in guarantees]
    return total, PerLevel(
        *(
            Band(guarantee_bps=guarantee_bps, ceiling_bps=two)
            for guarantee_bps, two in zip(guarantees, ceilings, strict=True)
        )
    )


@st.composite
def demand_of(draw: st.DrawFn, total: int) -> PerLevel[int]:
    l0, l1, l2 = (draw(st.sampled_from([0, total]) | st.integers(total // 100, total)) for _ in Level)
    return PerLevel(l0, l1, l2)


def shared_policy(policy_values: tuple[int, PerLevel[Band]]) -> LoopPolicy:
    total, bands = policy_values
    return LoopPolicy(total_bps=total, bands=bands, lends=True, headroom=0.0, is_shared=True)


@settings(max_examples=30, phases=fluids.PHASES)
@given(coarse_totals_and_bands(), st.integers(2, 3), st.data())
def test_shares_settle_under_constant_traffic(
    policy_values: tuple[int, PerLevel[Band]], count: int, data: st.DataObject
) -> None:
    """A need that rebounds may still move the shares, at most twice a second."""
    uplinks = [Uplink(f"up{index}", data.draw(demand_of(policy_values[0]))) for index in range(count)]
    shares = run(uplinks, shared_policy(policy_values), 75)
    assert sum(before != after for before, after in pairwise(shares[25:])) <= 2


def test_a_rebounding_need_is_held() -> None:
    """L2's extra share on the third uplink just clears its backlog. Without the hold, shares move every six ticks."""
    policy_values = bands((93_491_299, 0, 6_508_701), (93_491_299, 89_619_604, 89_619_604))
    demands = (PerLevel(0, 0, 0), PerLevel(100 * M, 0, 100 * M), PerLevel(0, 100 * M, 1_942_348))
    uplinks = [Uplink(f"up{index}", demand) for index, demand in enumerate(demands)]
    shares = run(uplinks, shared_policy((100 * M, policy_values)), 125)
    assert sum(before != after for before, after in pairwise(shares[25:])) <= 4


@settings(max_examples=30)
@given(
    coarse_totals_and_bands(),
    st.lists(st.tuples(st.sampled_from(Level), st.integers(0, 99)), min_size=2, max_size=3),
)
def test_shares_settle_with_only_htbs_backlog_flag(
    policy_values: tuple[int, PerLevel[Band]], demands: list[tuple[Level, int]]
) -> None:
    """Each uplink carries one level, because HTB does not report which of several is backlogged."""
    total = policy_values[0]
    uplinks = [
        Uplink(f"up{index}", PerLevel(*(total * part // 50 if other is level else 0 for other in Level)))
        for index, (level, part) in enumerate(demands)
    ]
    shares = run(uplinks, shared_policy(policy_values), 40, exact=False)
    for unit, last in shares[-1].items():
        assert all(abs(share[unit].total_bps - last.total_bps) <= total // STEPS for share in shares[25:])


@given(totals_and_bands(), st.data())
def test_traffic_that_changes_uplinks_gets_its_share_within_ten_ticks(
    policy_values: tuple[int, PerLevel[Band]], data: st.DataObject
) -> None:
    total, bands = policy_values
    greedy = PerLevel(*(band.ceiling_bps for band in bands))
    level = data.draw(st.sampled_from(Level))
    demand = PerLevel(*(greedy[other] if other is level else 0 for other in Level))
    first, second = Uplink("up0", demand), Uplink("up1", PerLevel(0, 0, 0))
    policy = shared_policy(policy_values)
    sharing = NO_SHARING
    policies = {uplink.unit: policy for uplink in (first, second)}
    for tick in range(40):
        if tick == 30 - NEED_HISTORY_TICKS - 5:
            first.demand, second.demand = second.demand, first.demand
        sharing, _ = update_shares(sharing, [first.sample, second.sample], policies)
        for uplink in (first, second):
            uplink.send(sharing.shares[uplink.unit].total_bps, sharing.shares[uplink.unit].bands, exact=True)
        if tick >= 30:
            got = sharing.shares[second.unit].total_bps
            assert got >= total * (100 - FLOOR_PERCENT) // 100 - total // STEPS
