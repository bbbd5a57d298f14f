"""The control loop and the capacity monitor together on virtual time, far below a total of 1 Gbit/s."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from netqos.model.composed import Composition
from netqos.model.levels import PerLevel
from netqos.runtime.loop.tick import Attachment, Controller
from netqos.testing.states import M
from tests.unit.runtime.loop.capacity_harness import COMPOSED, Harness, no_counters
from tests.unit.runtime.loop.virtual_path import LOOP, TX, Rates, VirtualPath, constant, policy

STEP_S = 0.01
STEPS_PER_WINDOW = 50
SETTLED_TICKS_PER_S, FULL_TICKS_PER_S = 4, 20


def services(l0_mbps: int, l1_mbps: int, *, deviation: float = 0.55) -> Rates:
    """Vary two levels independently in each step. The default is the noise of 300 requests a second."""
    noise = random.Random(1)

    def rate_bps(mbps: int) -> int:
        return round(mbps * M * noise.gammavariate(deviation**-2, deviation**2))

    return lambda _now_s: PerLevel(rate_bps(l0_mbps), rate_bps(l1_mbps), 0)


def bottleneck(path_mbps: int) -> Rates:
    """L0 gets about a tenth of a slow path, and L2 the rest. Their shares drift too little to show between windows."""
    noise = random.Random(1)

    def rates(now_s: float) -> PerLevel[int]:
        l0_bps = round(path_mbps * M * noise.uniform(0.05, 0.15))
        path_bps = round(path_mbps * M * (1.005 if now_s % 4 < 2 else 0.995))
        return PerLevel(l0_bps, 0, path_bps - l0_bps)

    return rates


class Node:
    def __init__(self, composed: Composition = COMPOSED) -> None:
        self._composed = composed
        self._harness = Harness()
        self._path = VirtualPath({TX: constant()})
        self._controller = Controller()
        self._controller.attach(Attachment(path=self._path, policies={TX: policy()}), 0.0)

    async def ticks_per_s(self, rates: Rates, seconds: float) -> float:
        """Carry these rates for some time, and return the loop's mean pace."""
        path, capacity = self._path, self._harness.capacity
        path.rates[TX] = rates
        ticks_before = path.samples[TX]
        for step in range(1, round(seconds / STEP_S) + 1):
            path.advance_to(path.now_s + STEP_S)
            self._harness.clock.advance(STEP_S)
            suspects = capacity.suspect_directions()
            capacity.tick(self._controller.tick(path.now_s, LOOP, suspect_directions=suspects) or ())
            if step % STEPS_PER_WINDOW == 0:
                await capacity.process_window(self._composed, no_counters)
        return (path.samples[TX] - ticks_before) / seconds

    def plateau_bps(self) -> int | None:
        shortfall = self._harness.capacity.views()[TX].shortfall
        return shortfall and shortfall.plateau_bps


@pytest.mark.parametrize(
    "rates",
    [constant(2, 2), constant(60, 140), services(60, 140, deviation=0.05), services(60, 140)],
    ids=["a trickle", "constant", "many requests", "few requests"],
)
async def test_services_in_two_levels_leave_the_loop_settled(rates):
    node = Node()
    await node.ticks_per_s(rates, 15)
    assert await node.ticks_per_s(rates, 60) <= 1.25 * SETTLED_TICKS_PER_S


@pytest.mark.parametrize(
    "before",
    [constant(), services(20, 40), services(60, 110), constant(60, 0, 140)],
    ids=["idle", "light services", "services near the path's rate", "the same rate"],
)
async def test_a_slow_path_without_losses_is_reported_after_twelve_windows(before):
    node, slow_path = Node(), bottleneck(200)
    await node.ticks_per_s(before, 20)
    assert node.plateau_bps() is None
    await node.ticks_per_s(slow_path, 6.5)
    assert node.plateau_bps() == pytest.approx(200 * M, rel=0.02)


async def test_a_load_after_an_idle_time_gets_the_full_pace_before_it_is_flat():
    node = Node()
    await node.ticks_per_s(constant(), 5)
    await node.ticks_per_s(constant(20, 80), 1)
    assert await node.ticks_per_s(constant(60, 140), 1) == pytest.approx(FULL_TICKS_PER_S, abs=1)


async def test_the_full_pace_lasts_as_long_as_the_levels_compete():
    node = Node()
    await node.ticks_per_s(bottleneck(200), 5)
    assert await node.ticks_per_s(bottleneck(200), 30) == pytest.approx(FULL_TICKS_PER_S, abs=0.2)
    await node.ticks_per_s(constant(60, 140), 10)
    assert await node.ticks_per_s(constant(60, 140), 10) == pytest.approx(SETTLED_TICKS_PER_S, abs=0.2)


@pytest.mark.parametrize(
    ("rates", "expected"),
    [
        (constant(5, 15), FULL_TICKS_PER_S),
        (constant(0, 20), SETTLED_TICKS_PER_S),
        (constant(5, 5), SETTLED_TICKS_PER_S),
    ],
    ids=["two levels", "one level", "below it"],
)
async def test_two_levels_near_the_baseline_get_the_full_pace_within_a_second(rates, expected):
    node = Node(replace(COMPOSED, baseline_bps=20 * M))
    await node.ticks_per_s(constant(), 5)
    await node.ticks_per_s(rates, 1)
    assert await node.ticks_per_s(rates, 30) == pytest.approx(expected, abs=0.2)
