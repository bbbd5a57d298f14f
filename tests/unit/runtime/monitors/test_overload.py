"""The start and the end of long ingress queues, on the decisions of the real control step."""

from types import SimpleNamespace

import pytest

from netqos.engine.control.reasons import DecisionContext
from netqos.runtime.monitors.base import Sources
from netqos.runtime.monitors.overload import INTERVAL_S, OverloadMonitor
from netqos.sources.base import Cell, Wake
from netqos.status.view import LoopView
from netqos.testing.clock import FakeClock
from tests.unit.engine.control.test_headroom import UNIT, Node, losing


class MonitoredNode:
    def __init__(self):
        self._node, self._clock, self.job_pods = Node(), FakeClock(), 0
        self._monitor = OverloadMonitor(lambda: self.job_pods)
        self._pods = Cell(value=0, wake=Wake())
        runner = SimpleNamespace(loop=SimpleNamespace(view=self._view))
        reconciler = SimpleNamespace(
            backend_set=SimpleNamespace(runners={"tc": runner}),
            inputs=SimpleNamespace(overloading_pods=self._pods),
        )
        self._sources = Sources(counters=None, reconciler=reconciler, view=None, clock=self._clock)

    async def is_overloaded_after(self, seconds, arriving):
        return await self.pods_after(seconds, arriving) > 0

    async def pods_after(self, seconds, arriving):
        for _ in range(round(seconds / INTERVAL_S)):
            self._node.run(INTERVAL_S, arriving)
            self._clock.advance(INTERVAL_S)
            await self._monitor.check(self._sources)
        return self._pods.value

    def _view(self):
        node = self._node
        return LoopView(newest={UNIT: DecisionContext(node.decision, node.policy, node.state)})


@pytest.mark.parametrize(("dropped", "is_overloaded"), [(0.06, False), (0.15, True)])
async def test_only_heavy_drops_lengthen_the_queues(dropped, is_overloaded):
    assert await MonitoredNode().is_overloaded_after(1.5, losing(dropped)) is is_overloaded


async def test_the_start_of_a_job_lengthens_no_queue_although_it_takes_all_headroom():
    node = MonitoredNode()
    await node.is_overloaded_after(0.5, losing(0.3))
    assert not await node.is_overloaded_after(10, losing(0.04))


async def test_long_queues_end_a_minute_after_the_last_headroom():
    node = MonitoredNode()
    await node.is_overloaded_after(2, losing(0.15))
    assert await node.is_overloaded_after(70, losing(0.03))
    assert await node.is_overloaded_after(55, losing(0))
    assert not await node.is_overloaded_after(10, losing(0))


async def test_the_count_of_pods_rises_at_once_and_falls_only_under_heavy_drops():
    node = MonitoredNode()
    for receivers, dropped, counted in [(2, 0.15, 2), (9, 0.03, 8), (1, 0.03, 8), (1, 0.15, 1)]:
        node.job_pods = receivers
        assert await node.pods_after(2, losing(dropped)) == counted
