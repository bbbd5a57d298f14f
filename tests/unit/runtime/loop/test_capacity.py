"""The capacity monitor turns ticks into limits, findings and status views."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.engine.capacity.state import AppliedTotal, Reason
from netqos.model.levels import PerDirection, PerLevel
from netqos.testing.states import M
from tests.unit.runtime.loop.capacity_harness import AUTO, COMPOSED, UNIT, Harness, ground, no_counters

STARVED, SERVED = PerLevel(20, 20, 760), PerLevel(390, 234, 156)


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
