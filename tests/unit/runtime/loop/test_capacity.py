"""The capacity monitor turns ticks into limits, findings and status views."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import pytest

from netqos.backend import LeafCounters
from netqos.engine.capacity.limits import Limits
from netqos.engine.capacity.state import AppliedTotal, Reason
from netqos.engine.control.reasons import DecisionContext
from netqos.engine.control.state import LoopPolicy, UnitState
from netqos.model.composed import EMPTY_LAST_GOOD, Composition
from netqos.model.ids import IfName, PodUid
from netqos.model.levels import Direction, PerDirection, PerLevel
from netqos.model.traffic import Decision, Unit, UnitSample
from netqos.runtime.loop.capacity import CapacityMonitor
from netqos.settings.values import Settings
from netqos.sources.base import Cell, Wake
from netqos.testing import states
from netqos.testing.clock import FakeClock
from netqos.testing.states import M

UNIT = Unit(Direction.TX, IfName("up0"))
NODE = states.node((), uplinks=(states.uplink("up0", tx_bps=1000 * M, rx_bps=600 * M),))
COMPOSED = Composition(
    desired=NODE,
    total_sources=PerDirection(tx="file", rx="nic"),
    pods=(),
    findings=(),
    last_good=EMPTY_LAST_GOOD,
)
AUTO = Settings(follows=PerDirection(tx=True, rx=True))
STARVED, SERVED = PerLevel(20, 20, 760), PerLevel(390, 234, 156)


async def no_counters() -> Mapping[PodUid, tuple[LeafCounters, ...]]:
    return {}


class Harness:
    """A capacity monitor on a fake clock."""

    def __init__(self, settings: Settings = AUTO, limits: Limits | None = None) -> None:
        self.clock, wake = FakeClock(), Wake()
        self.limits: Cell[Limits] = Cell(limits or {}, wake=wake)
        self.settings = Cell(settings, wake=wake)
        self.capacity = CapacityMonitor(
            limits=self.limits,
            settings=self.settings,
            clock=self.clock,
            counter=lambda: None,
            was_faster=lambda _direction: False,
        )

    async def pass_time(self, seconds: float, rates: PerLevel[int], *, waits: bool, headroom_bps=0) -> None:
        for _ in range(round(seconds * 2)):
            for _ in range(10):
                rates_bps = rates.map(lambda mbps: mbps * M)
                self.capacity.tick((ground(rates_bps, waits=waits, headroom_bps=headroom_bps),))
            self.clock.advance(0.5)
            await self.capacity.process_window(COMPOSED, no_counters)


def ground(rates_bps: PerLevel[int], *, waits: bool, headroom_bps=0) -> DecisionContext:
    levels = NODE.directions.tx.levels
    assert levels is not None
    sample = UnitSample(unit=UNIT, taken_at_s=0.0, level_bytes=PerLevel(0, 0, 0), backlogged=waits)
    decision = Decision(
        unit=UNIT,
        at_s=0.0,
        elapsed_s=0.05,
        rates_bps=rates_bps,
        backlogged=PerLevel(l0=False, l1=False, l2=False),
        contention=False,
        ceilings_bps=levels.map(lambda band: band.ceiling_bps),
        changed=False,
        headroom_bps=headroom_bps,
    )
    policy = LoopPolicy(total_bps=1000 * M, bands=levels, lends=True, headroom=0.0)
    return DecisionContext(decision, policy, UnitState(base=sample))


async def test_a_lightly_loaded_path_gets_no_limit() -> None:
    harness = Harness()
    await harness.pass_time(10, PerLevel(100, 50, 10), waits=False)
    (view,) = harness.capacity.views().values()
    assert (view.total_bps, view.floor_bps, view.follows, view.proposed_bps, view.steps) == (
        1000 * M,
        505 * M,
        True,
        None,
        (),
    )
    assert (harness.limits.value, harness.capacity.confirmed_limits(), harness.capacity.findings()) == (
        {},
        {},
        (),
    )


@pytest.mark.parametrize(("headroom_mbps", "is_probed"), [(0, False), (150, True)])
async def test_headroom_counts_as_traffic_at_the_limit(headroom_mbps, is_probed):
    harness = Harness(limits={UNIT: AppliedTotal(784 * M)})
    await harness.pass_time(40, PerLevel(0, 0, 634), waits=True, headroom_bps=headroom_mbps * M)
    (view,) = harness.capacity.views().values()
    assert bool(view.steps) is is_probed


@pytest.mark.parametrize(
    ("baseline_bps", "rate_bps", "is_discarded"),
    [(None, 4 * M, True), (None, 6 * M, False), (4 * M, 4 * M, False), (4 * M, 1 * M, True)],
)
async def test_traffic_that_may_be_at_a_baseline_or_a_slow_line_is_not_discarded_as_idle(
    baseline_bps, rate_bps, is_discarded
):
    capacity = Harness().capacity
    capacity.tick((ground(PerLevel(0, 0, 0), waits=False),))
    await capacity.process_window(replace(COMPOSED, baseline_bps=baseline_bps), no_counters)
    capacity.tick((ground(PerLevel(0, 0, rate_bps), waits=False),))
    assert capacity._discard_idle_ticks() is is_discarded


async def test_a_limit_is_probed_confirmed_persisted_and_reported() -> None:
    harness = Harness()
    await harness.pass_time(3, STARVED, waits=False)
    assert harness.limits.value == {UNIT: AppliedTotal(880 * M)}
    assert harness.capacity.confirmed_limits() == {}
    await harness.pass_time(3, STARVED, waits=False)
    assert harness.limits.value == {UNIT: AppliedTotal(784 * M)}
    await harness.pass_time(3, SERVED, waits=True)
    assert harness.limits.value == {}
    await harness.pass_time(3.5, STARVED, waits=False)
    assert harness.limits.value == {UNIT: AppliedTotal(784 * M)}
    await harness.pass_time(3, SERVED, waits=True)
    assert (harness.limits.value, harness.capacity.confirmed_limits()) == (
        {UNIT: AppliedTotal(784 * M)},
        {UNIT: AppliedTotal(784 * M)},
    )
    (view,) = harness.capacity.views().values()
    lower, gained, again = Reason.TRY_LOWER, Reason.GAINED, Reason.GAINED_AGAIN
    assert [step.reason for step in view.steps] == [lower, lower, gained, lower, again]
    assert [finding.code for finding in harness.capacity.findings()] == [
        "total-lowered",
        "losses-not-counted",
    ]


async def test_a_persisted_limit_applies_until_auto_is_turned_off() -> None:
    harness = Harness(limits={UNIT: AppliedTotal(784 * M)})
    await harness.pass_time(1, PerLevel(1, 1, 1), waits=False)
    assert harness.limits.value == {UNIT: AppliedTotal(784 * M)}
    harness.settings.set(replace(AUTO, follows=PerDirection(tx=False, rx=True)))
    await harness.pass_time(1, PerLevel(1, 1, 1), waits=False)
    assert (harness.limits.value, harness.capacity.confirmed_limits()) == ({}, {})
