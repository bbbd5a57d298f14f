"""Tick scheduling in virtual time: which units are sampled, and how often."""

from __future__ import annotations

import tracemalloc
from dataclasses import replace
from itertools import pairwise

import hypothesis
import pytest
from hypothesis import strategies as st

from netqos.engine.control.state import LoopPolicy
from netqos.model.ids import IfName
from netqos.model.levels import Direction, PerLevel
from netqos.model.traffic import Decision, Unit
from netqos.runtime.loop.history import TickStatistics
from netqos.runtime.loop.tick import COALESCE_S, Attachment, Controller, Schedule
from netqos.testing import states
from netqos.testing.states import M
from tests.unit.runtime.loop.virtual_path import LOOP, RX, TOTAL_BPS, TX, VirtualPath, constant, policy

UP1 = Unit(Direction.TX, IfName("up1"))


def run(path: VirtualPath, until_s: float, given: LoopPolicy | None = None, **options) -> list[Decision]:
    """Run a controller on the path with every tick on time, and return its decisions."""
    controller, decisions = Controller(), list[Decision]()
    controller.attach(
        Attachment(path=path, policies=dict.fromkeys(path.units, given or policy())), path.now_s
    )
    while controller.next_s <= until_s:
        path.advance_to(max(controller.next_s, path.now_s))
        decisions += (context.decision for context in controller.tick(path.now_s, LOOP, **options) or ())
    return decisions


def ticks_per_s(path, given):
    """Count the wake-ups of ten seconds, after five in which the loop may settle."""
    decisions = run(path, 15.001, given)
    return len({decision.at_s for decision in decisions if decision.at_s > 5.001}) / 10


def test_a_calm_node_wakes_the_loop_four_times_a_second():
    path = VirtualPath({TX: constant(), RX: constant(l2=100)})
    decisions = run(path, 20.01)
    assert path.samples == {TX: 113, RX: 113}
    assert all(units == {TX, RX} for units in path.sampled_units)
    assert max(later.at_s - earlier.at_s for earlier, later in pairwise(decisions)) == pytest.approx(0.25)
    assert decisions[-1].rates_bps.l2 == pytest.approx(100 * M, abs=200)


@pytest.mark.parametrize(
    ("rates", "given", "expected"),
    [
        (constant(l1=400), policy(), 20),
        (constant(l1=40, l2=10), policy(), 4),
        (constant(5, 10, 985), policy(), 9.1),
        (constant(500, 300, 200), policy(), 50),
        (constant(), replace(policy(), lends=False), 20),
        (constant(), policy(is_shared=True), 20),
    ],
    ids=["loaded", "two levels", "L2 fills the link", "L0 is held", "no lending", "shared total"],
)
def test_the_loop_keeps_its_pace_where_a_late_tick_would_cost(rates, given, expected):
    assert ticks_per_s(VirtualPath({TX: rates}), given) == pytest.approx(expected, abs=0.2)


def test_only_a_suspect_direction_keeps_its_pace_for_two_light_levels():
    path = VirtualPath({TX: constant(l1=40, l2=10), RX: constant(l1=40, l2=10)})
    run(path, 20.01, suspect_directions={Direction.RX})
    assert path.samples == {TX: 113, RX: 401}


class IngressPath(VirtualPath):
    """The multiple `arriving` of the levels' bytes arrives, and the host receives `host_bps` beside them."""

    arriving, host_bps = 1.0, 0

    def _sample(self, unit):
        sample = super()._sample(unit)
        arrived = round(self.arriving * sum(sample.level_bytes))
        host = round(self.host_bps * self.now_s / 8)
        return replace(sample, arrived_bytes=arrived, offered_bytes=arrived, device_bytes=arrived + host)


@pytest.mark.parametrize(("arriving", "host_bps", "expected"), [(1, 0, 9.1), (1.05, 0, 50), (1, 50 * M, 50)])
def test_headroom_and_host_traffic_get_the_contended_interval(arriving, host_bps, expected):
    path = IngressPath({RX: constant(0, 10, 980)})
    path.arriving, path.host_bps = arriving, host_bps
    decisions = run(path, 3, replace(policy(), max_headroom_bps=200 * M), has_bystanders=True)
    assert sum(decision.at_s > 2.5 for decision in decisions) == pytest.approx(expected / 2, abs=1)


def test_l0_gets_freed_bandwidth_within_two_ticks_however_long_it_was_held():
    def rates(now_s):
        return constant(500, 300, 200)(now_s) if now_s < 30 else constant(500)(now_s)

    decisions = run(VirtualPath({TX: rates}), 30.5)
    freed_s = next(
        decision.at_s
        for decision in decisions
        if decision.at_s > 29 and decision.ceilings_bps.l0 == TOTAL_BPS
    )
    assert 30 < freed_s <= 30 + 2 * LOOP.contended_interval_s


def test_each_unit_has_its_own_interval() -> None:
    """TX is in contention, RX at half load, and the backend allows UP1 one sample a second."""
    rates = {TX: constant(500, 300, 190), RX: constant(l1=500), UP1: constant(l1=500)}
    path = VirtualPath(rates, paces={UP1: 1.0})
    run(path, 4.0)
    assert 195 <= path.samples[TX] <= 203
    assert 79 <= path.samples[RX] <= 83
    assert 4 <= path.samples[UP1] <= 6


def test_units_that_share_a_total_are_sampled_together() -> None:
    path = VirtualPath({TX: constant(l0=5), UP1: constant(l1=950), RX: constant()})
    controller = Controller()
    shared = policy(is_shared=True)
    controller.attach(Attachment(path=path, policies={TX: shared, UP1: shared, RX: policy()}), 0.0)
    while controller.next_s <= 3.0:
        path.advance_to(controller.next_s)
        controller.tick(path.now_s, LOOP)
    assert all((TX in units) == (UP1 in units) for units in path.sampled_units)
    assert path.samples[UP1] > 2 * path.samples[RX] > 0


def test_a_new_policy_applies_before_the_next_scheduled_tick() -> None:
    path, controller = VirtualPath({TX: constant(l0=200)}), Controller()
    controller.attach(Attachment(path=path, policies={TX: policy()}), 0.0)
    while controller.next_s <= 1.01:
        path.advance_to(controller.next_s)
        controller.tick(path.now_s, LOOP)
    path.advance_to(1.02)
    levels = states.direction(400 * M).levels
    assert levels is not None
    smaller = replace(policy(), total_bps=400 * M, bands=levels)
    controller.attach(Attachment(path=path, policies={TX: smaller}), 1.02)
    (context,) = controller.tick(1.02, LOOP) or ()
    decision = context.decision
    assert (decision.changed, decision.ceilings_bps.l0) == (True, 400 * M)


@hypothesis.given(
    before=st.integers(0, 940),
    begins_ms=st.integers(1000, 2000) | st.integers(5600, 6600),
    after=st.tuples(st.integers(480, 500), st.integers(290, 300), st.integers(190, 1000)),
)
def test_contention_is_detected_within_two_intervals_or_250_ms_later_on_a_calm_link(before, begins_ms, after):
    """L2 sends `before` Mbit/s until the levels fill the link. The first sample after that may be diluted."""
    begins_s = begins_ms / 1000

    def rates(now_s):
        return PerLevel(*(bps * M for bps in (after if now_s >= begins_s else (0, 0, before))))

    class Exact(VirtualPath):
        def advance_to(self, now_s):
            if self.now_s < begins_s < now_s:
                super().advance_to(begins_s)
            super().advance_to(now_s)

    detected_s = next(
        decision.at_s for decision in run(Exact({TX: rates}), begins_s + 0.5) if decision.contention
    )
    assert begins_s < detected_s <= begins_s + 2 * LOOP.interval_s + (0.25 if before < 334 else 0)


def test_memory_stays_flat_over_ten_thousand_ticks() -> None:
    """Contention that comes and goes in both directions."""

    def rates(now_s: float) -> PerLevel[int]:
        return PerLevel(100 * M, 200 * M, (700 if int(now_s) % 3 else 50) * M)

    path, controller = VirtualPath({TX: rates, RX: rates}), Controller()
    statistics = TickStatistics()
    controller.attach(Attachment(path=path, policies={TX: policy(), RX: policy()}), 0.0)

    def tick(times: int) -> None:
        for _ in range(times):
            path.advance_to(controller.next_s)
            controller.tick(path.now_s, LOOP)
            statistics.add(late_s=0.0, took_s=0.0)
            path.sampled_units.clear()

    tick(1000)
    tracemalloc.start()
    try:
        tick(1000)
        before, _ = tracemalloc.get_traced_memory()
        tick(10_000)
        after, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert after - before < 20_000


@pytest.mark.parametrize(("behind_s", "is_coalesced"), [(0.8 * COALESCE_S, True), (1.2 * COALESCE_S, False)])
def test_units_due_close_together_share_ticks_at_an_unchanged_rate(behind_s, is_coalesced):
    schedule, every_s = Schedule({TX: policy(), RX: policy()}, 0.0), 0.025
    schedule.advance({TX: every_s, RX: every_s + behind_s}, 0.0)
    ticks = []
    while schedule.next_s < 40.5 * every_s:
        due = schedule.due(schedule.next_s)
        ticks.append(tuple(due))
        schedule.advance(dict.fromkeys(due, every_s), schedule.next_s)
    assert [(TX, RX) in ticks, (RX,) in ticks] == [is_coalesced, not is_coalesced]
    assert [sum(unit in tick for tick in ticks) for unit in (TX, RX)] == [40, 40]
