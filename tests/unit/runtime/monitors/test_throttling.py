"""Which seconds count as throttled, and how often the counters are read."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from netqos.backend import LeafCounters
from netqos.model.composed import AppliedLimit
from netqos.model.levels import Direction, PerDirection
from netqos.runtime.monitors.throttling import ThrottleMonitor
from tests.unit.runtime.monitors.sources import sources
from tests.unit.status.sample import PODS

NO_LIMIT = AppliedLimit(bps=None, source="none")
LIMITED = replace(PODS[0], limits=PerDirection(tx=AppliedLimit(bps=8000, source="override"), rx=NO_LIMIT))
UNLIMITED = replace(LIMITED, limits=PerDirection(tx=NO_LIMIT, rx=NO_LIMIT))
KEY = LIMITED.uid, Direction.TX


class Node:
    """One pod with a limit of 1000 bytes a second."""

    def __init__(self, leaves=1):
        self.now_s, self.reads, self.leaves = 0.0, 0, leaves
        self.leaf = LeafCounters(
            direction=Direction.TX, sent_bytes=0, sent_packets=0, drops=0, backlog_bytes=0
        )
        self.monitor, self.clock = ThrottleMonitor(), SimpleNamespace(monotonic=lambda: self.now_s)

    async def counters(self):
        self.reads += 1
        return {LIMITED.uid: (self.leaf,) * self.leaves}

    async def run(self, seconds, pods=(LIMITED,), epoch=0, **growth):
        for _ in range(seconds):
            self.now_s += 1
            self.leaf = replace(
                self.leaf, **{key: getattr(self.leaf, key) + by for key, by in growth.items()}
            )
            await self.monitor.check(sources(self.clock, self.counters, pods=pods, epoch=epoch))
        return self.monitor.state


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
    assert (state.pods[KEY].total_s, state.share(KEY)) == (seconds, seconds / 10)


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
    assert (await Node().run(11, sent_packets=10, **growth)).waiting_share(KEY) == pytest.approx(share)


async def test_a_packet_rate_alone_is_waited_for_but_adds_no_throttled_time():
    rates = replace(UNLIMITED.packet_rates, tx=replace(UNLIMITED.packet_rates.tx, value=100))
    pods = (replace(UNLIMITED, packet_rates=rates),)
    state = await Node().run(11, pods=pods, sent_bytes=5000, sent_packets=50, drops=90, limit_hits=90)
    assert (state.waiting_share(KEY), state.share(KEY), state.pods) == (pytest.approx(0.5), None, {})


async def test_the_classes_of_a_pod_add_up():
    assert (await Node(leaves=2).run(3, sent_bytes=450, drops=1)).pods[KEY].total_s == 2


async def test_the_share_is_that_of_the_last_minute():
    node = Node()
    await node.run(101, sent_bytes=1000, drops=1)
    assert (await node.run(45)).share(KEY) == 0.25
    state = await node.run(15)
    assert (state.pods[KEY].total_s, state.share(KEY)) == (100, 0)


async def test_the_total_outlasts_the_limit_but_not_the_pod():
    node = Node()
    await node.run(4, sent_bytes=1000, drops=1)
    state = await node.run(5, pods=(UNLIMITED,), sent_bytes=1000, drops=1)
    assert (state.pods[KEY].total_s, state.share(KEY), node.reads) == (3, None, 4)
    assert not (await node.run(1, pods=())).pods


async def test_a_large_node_is_read_every_second_only_after_packets_were_held():
    node = Node()
    await node.run(2, sent_bytes=100)
    assert [node.monitor.interval_s(pods) for pods in (10, 500)] == [1, 10]
    await node.run(1, delays=1)
    await node.run(60)
    assert node.monitor.interval_s(500) == 1
    await node.run(1)
    assert node.monitor.interval_s(500) == 10


async def test_the_counters_of_another_backend_are_no_increase():
    node = Node()
    await node.run(2)
    assert (await node.run(1, epoch=1, sent_bytes=10**6, drops=9)).pods[KEY].total_s == 0
