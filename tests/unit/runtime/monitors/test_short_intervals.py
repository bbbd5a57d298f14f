"""Five minutes of sampling a link of 1G, whose load is a function of a simulated clock."""

import asyncio
import math
import random
from dataclasses import replace
from types import SimpleNamespace

import pytest

from netqos.engine.usage import observation
from netqos.engine.usage.full_time import main_users
from netqos.host.network.pod_traffic import DeviceReading
from netqos.model.levels import Direction, PerDirection
from netqos.runtime.monitors.short_intervals import ShortIntervalMonitor
from netqos.runtime.monitors.usage import moved_between
from netqos.testing import states
from tests.unit.engine.usage.nodes import node

G = 10**9
UPLINK = states.uplink("up0", tx_bps=G, rx_bps=G)
NODE = replace(node(total_bps=G), uplinks=(UPLINK,))
DEVICES = {"web": (101,), "batch": (102,)}


def smooth(load):
    """A load returns the seconds of the link's time that it has used until a moment."""
    return lambda now_s: load * now_s


def bursts(length_s, every_s, load=1):
    return lambda now_s: load * (now_s // every_s * length_s + min(now_s % every_s, length_s))


class Agent:
    """The monitor's sources. The uplink's counter shows the moment that `counted_at` returns."""

    def __init__(self, batch, *, web=0.001, counted_at=lambda now_s: now_s, lateness=lambda: 0):
        self.batch, self.web, self.counted_at, self.lateness = batch, smooth(web), counted_at, lateness
        self.now_s = self.reads = 0
        self.clock = SimpleNamespace(monotonic=lambda: self.now_s)
        self.counters = self
        self.reconciler = SimpleNamespace(
            composition=SimpleNamespace(desired=NODE), mode=SimpleNamespace(is_observing=True)
        )
        self.observation = observation.Observation()
        self.monitor = ShortIntervalMonitor(self)

    def reading(self):
        def counter(used_s):
            return round(used_s * G / 8), 0

        counted_s = self.counted_at(self.now_s)
        traffic = {
            UPLINK.index: (counter(self.web(counted_s) + self.batch(counted_s)), (0, 0)),
            101: ((0, 0), counter(self.web(self.now_s))),
            102: ((0, 0), counter(self.batch(self.now_s))),
        }
        return DeviceReading(
            at_s=self.now_s, traffic=traffic, links={}, uplinks={UPLINK.index}, devices=DEVICES
        )

    async def devices(self):
        self.reads += 1
        return self.reading()

    async def raw_links(self, _indexes):
        return {UPLINK.index: (await self.devices()).traffic[UPLINK.index]}

    async def sleep(self, seconds):
        self.now_s += seconds
        self.now_s += self.lateness()

    async def observe(self):
        random.seed(0)
        last = self.reading()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(asyncio, "sleep", self.sleep)
            while self.now_s < 300:
                await self.sleep(await self.monitor.check(self))
                if self.now_s >= last.at_s + 1:
                    now = self.reading()
                    tx, rx = (moved_between(last, now, direction) for direction in Direction)
                    moved = PerDirection(tx=tx, rx=rx)
                    self.observation = observation.step(self.observation, NODE, moved, now.at_s - last.at_s)
                    last = now
        return self.monitor.estimates[Direction.RX]


@pytest.mark.parametrize(("length_s", "every_s"), [(0.04, 0.125), (0.1, 0.5), (0.2, 1), (0.7, 5), (6, 60)])
async def test_a_periodic_job_is_measured_within_a_third(length_s, every_s):
    estimate = await Agent(bursts(length_s, every_s)).observe()
    # An interval is full if 18 of its 20 ms fall into a burst.
    assert estimate.full_s / estimate.seconds == pytest.approx((length_s - 0.016) / every_s, rel=1 / 3)
    assert (estimate.doubt, estimate.seconds) == ("", pytest.approx(300, abs=3))


async def test_the_job_is_named_first_although_the_service_moves_more():
    estimate = await Agent(bursts(0.05, 0.4, load=0.7), web=0.3).observe()
    assert [user.name for user in main_users(estimate.user_bytes)] == ["batch", "web"]


@pytest.mark.parametrize("period_s", [0.05, 0.25, 1, 2])
@pytest.mark.parametrize("load", [0.02, 0.6])
async def test_a_counter_that_changes_rarely_is_not_measured(period_s, load):
    estimate = await Agent(smooth(load), counted_at=lambda now_s: now_s // period_s * period_s).observe()
    assert (estimate.full_s, "counters" in estimate.doubt) == (0, True)


async def test_nor_is_a_bond_whose_members_jump_one_after_the_other():
    def counted_at(now_s):
        return (math.floor(4 * now_s) + math.floor(4 * (now_s + 0.01))) / 8

    assert "counters" in (await Agent(smooth(0.6), counted_at=counted_at).observe()).doubt


async def test_a_backlog_after_a_stall_is_no_burst():
    def counted_at(now_s):
        return now_s - now_s % 0.5 if now_s % 0.5 < 0.03 else now_s

    estimate = await Agent(smooth(0.6), counted_at=counted_at).observe()
    assert (estimate.full_s, estimate.doubt) == (0, "")


@pytest.mark.parametrize(("mean_s", "is_measured"), [(0.002, True), (0.02, False)])
async def test_a_late_agent_sees_no_burst_in_a_smooth_load(mean_s, is_measured):
    estimate = await Agent(smooth(0.6), lateness=lambda: random.expovariate(1 / mean_s)).observe()
    assert (estimate.full_s, estimate.doubt) == (0, "" if is_measured else "the agent wakes too late")


async def test_an_idle_link_is_not_read():
    agent = Agent(smooth(0.005))
    estimate = await agent.observe()
    assert (agent.reads, estimate.full_s, estimate.doubt) == (0, 0, "")


async def test_an_enforcing_agent_reads_nothing_and_forgets_its_samples():
    agent = Agent(smooth(1))
    await agent.observe()
    agent.reads = 0
    agent.reconciler.mode.is_observing = False
    await agent.monitor.check(agent)
    assert (agent.reads, agent.monitor.estimates[Direction.RX].full_s) == (0, 0)


async def test_bursts_that_always_make_the_agent_late_are_not_shown_as_none():
    agent = Agent(bursts(0.04, 0.2), lateness=lambda: 0.02 if agent.now_s % 0.2 < 0.04 else 0)
    assert "late" in (await agent.observe()).doubt
