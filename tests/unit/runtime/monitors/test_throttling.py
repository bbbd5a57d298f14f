"""Which seconds count as throttled, and how often the counters are read."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from netqos.backend import LeafCounters
from netqos.engine.usage.record import Cause
from netqos.model.levels import Direction, Level
from netqos.runtime.monitors.usage import UsageMonitor
from netqos.status.rates.means import RateLog
from netqos.testing import states
from tests.unit.runtime.monitors.sources import sources

LIMITED, UNLIMITED = states.pod("web", Level.L1, tx_bps=8000), states.pod("web", Level.L1)
KEY = LIMITED.uid, Direction.TX


class Node:
    """One pod with a limit of 1000 bytes a second."""

    def __init__(self, leaves=1, others=0):
        self._others = dict.fromkeys(range(others), ())
        self.now_s, self.reads, self.leaves = 0.0, 0, leaves
        self.leaf = LeafCounters(
            direction=Direction.TX, sent_bytes=0, sent_packets=0, drops=0, backlog_bytes=0
        )
        self.monitor, self.clock = UsageMonitor(RateLog()), SimpleNamespace(monotonic=lambda: self.now_s)

    async def counters(self):
        self.reads += 1
        return {**self._others, LIMITED.uid: (self.leaf,) * self.leaves}

    async def run(self, seconds, pods=(LIMITED,), epoch=0, **growth):
        for _ in range(seconds):
            self.now_s += 1
            self.leaf = replace(
                self.leaf, **{key: getattr(self.leaf, key) + by for key, by in growth.items()}
            )
            await self.monitor.refresh(sources(self.clock, self.counters, pods=pods, epoch=epoch), 0)
        return self.monitor.history


@pytest.mark.parametrize(
    ("growth", "seconds"),
    [
        ({"sent_bytes": 900, "drops": 1}, 10),
        ({"sent_bytes": 900, "delays": 1}, 10),
        ({"sent_bytes": 900, "backlog_bytes": 1}, 10),
        ({"sent_bytes": 899, "drops": 1}, 0),
        ({"sent_bytes": 1000}, 0),
        ({"sent_bytes": -1000, "drops": 1}, 0),
    ],
)
async def test_a_second_counts_at_the_limit_with_held_packets(growth, seconds):
    state = await Node().run(11, **growth)
    assert (state.at_limit_s.get(KEY, 0), state.at_limit_share(KEY) or 0) == (seconds, seconds / 10)


@pytest.mark.parametrize(
    ("growth", "share"),
    [
        ({"sent_bytes": 400, "delays": 10, "limit_hits": 10}, 0.4),
        ({"sent_bytes": 400, "delays": 10, "limit_hits": 1}, 0.04),
        ({"sent_bytes": 5000, "drops": 99, "limit_hits": 99}, 1),
        ({"sent_bytes": 400, "delays": 3}, 0),
        ({"sent_bytes": 9, "delays": 1, "limit_hits": 1}, 0),
    ],
    ids=["bursts", "a few packets", "a flood", "its level", "too brief"],
)
async def test_a_pod_waits_for_the_time_that_its_held_traffic_takes(growth, share):
    assert (await Node().run(11, sent_packets=10, **growth)).share(KEY, Cause.LIMIT) == pytest.approx(share)


async def test_a_packet_rate_alone_is_waited_for_but_adds_no_throttled_time():
    rates = replace(UNLIMITED.packet_rates, tx=100)
    pods = (replace(UNLIMITED, packet_rates=rates),)
    state = await Node().run(11, pods=pods, sent_bytes=5000, sent_packets=50, drops=90, limit_hits=90)
    assert (state.shares(KEY), state.at_limit_s) == ({Cause.PACKET_RATE: pytest.approx(0.5)}, {})


async def test_the_classes_of_a_pod_add_up():
    assert (await Node(leaves=2).run(3, sent_bytes=450, drops=1)).at_limit_s.get(KEY, 0) == 2


async def test_the_share_is_that_of_the_last_minute():
    node = Node()
    await node.run(101, sent_bytes=1000, drops=1)
    assert (await node.run(45)).at_limit_share(KEY) == 0.25
    state = await node.run(15)
    assert (state.at_limit_s.get(KEY, 0), state.at_limit_share(KEY)) == (100, 0)


async def test_the_total_outlasts_the_limit_but_not_the_pod():
    node = Node()
    await node.run(4, sent_bytes=1000, drops=1)
    state = await node.run(5, pods=(UNLIMITED,), sent_bytes=1000, drops=1)
    assert (state.at_limit_s.get(KEY, 0), state.cause(KEY)) == (3, None)
    assert not (await node.run(1, pods=())).at_limit_s


@pytest.mark.parametrize(("growth", "readings"), [({}, 12), ({"drops": 1}, 50)])
async def test_a_large_node_is_read_every_second_only_after_a_limit_held_a_pod(growth, readings):
    node = Node(others=499)
    await node.run(2, sent_bytes=1000, **growth)
    while node.now_s < 50:
        node.now_s += await node.monitor.check(sources(node.clock, node.counters, pods=(LIMITED,)))
    assert node.reads == pytest.approx(readings, abs=3)


async def test_a_sampled_queue_at_the_limit_counts_for_its_interval():
    node = Node()
    await node.run(4, sent_bytes=300, delays=1)
    state = await node.run(1, sent_bytes=300, delays=1, backlog_bytes=9, limit_backlog_bytes=9)
    assert (state.shares(KEY), state.at_limit_s) == ({Cause.LIMIT: 0.25}, {})


async def test_the_counters_of_another_backend_are_no_increase():
    node = Node()
    await node.run(2)
    assert (await node.run(1, epoch=1, sent_bytes=10**6, drops=9)).at_limit_s.get(KEY, 0) == 0


@pytest.mark.parametrize(("hits", "shares"), [(0, {}), (5, {Cause.LIMIT: 1})])
async def test_a_pod_within_its_burst_is_not_held_by_its_limit(hits, shares):
    pods = (replace(LIMITED, burst_bytes=replace(LIMITED.burst_bytes, tx=5000)),)
    state = await Node().run(3, pods=pods, sent_bytes=1100, sent_packets=10, delays=5, limit_hits=hits)
    assert state.shares(KEY) == shares
