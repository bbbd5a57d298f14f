"""The next leader knows of an eviction, at whichever request the last one lost its Lease."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from netqos.cluster.api.client import ApiError
from netqos.cluster.congestion.areas import utilisation
from netqos.cluster.congestion.evictor import Evictor
from netqos.cluster.congestion.victims import TAINT
from netqos.cluster.congestion.watermarks import Congestion
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.kube.responses import connection_failure
from netqos.model.levels import Level
from netqos.settings.values import Settings
from tests.unit.cluster.congestion.loaded_nodes import NOW_S, Cluster


class Leaders(Cluster):
    """Stands in for the API server too. The Lease is lost once `writes` more writes have been carried out."""

    def __init__(self):
        super().__init__()
        self.node("hot", 95, pods={"busy": (Level.L2, 40), "next": (Level.L2, 30)}, taints=(TAINT,))
        self.lease, self.evicted, self.writes, self.can_save = {}, [], 0, True

    async def find(self, _path):
        return self.lease

    async def patch(self, _path, body):
        if not self.can_save:
            raise ApiError(connection_failure("timeout").failure)
        self.lease = body
        self._written()

    async def create(self, _path, body, query):
        if not query:
            self.evicted.append(body["metadata"]["name"])
            self.view.pods.put(f"shop/{self.evicted[-1]}", None)
            self._written()

    def _written(self):
        self.writes -= 1
        if not self.writes:
            raise asyncio.CancelledError

    async def term(self, *, writes=99, after_s=0):
        context, self.writes = create_context(Options(), Settings()), writes
        context.home, context.view = self, self.view
        evictor, (situation, area) = Evictor(context), self.situation("hot")
        state = Congestion(is_congested=True, utilisation=utilisation(self.view, area, NOW_S))
        with contextlib.suppress(asyncio.CancelledError):
            await evictor.refresh(NOW_S + after_s)
            await evictor.relieve(situation, area, state)


@pytest.mark.parametrize("writes", [1, 2, 3])
async def test_one_report_costs_exactly_one_pod(writes):
    leaders = Leaders()
    await leaders.term(writes=writes)
    for after_s in (1, 61, 62):
        await leaders.term(after_s=after_s)
    assert leaders.evicted == ["busy"]


@pytest.mark.parametrize(("cold_mbps", "evicted"), [(0, ["busy", "next"]), (25, ["busy"])])
async def test_a_newer_report_ends_the_wait_but_the_target_still_expects_the_first_pod(cold_mbps, evicted):
    leaders = Leaders()
    for _ in range(2):
        await leaders.term()
    leaders.node("hot", 95, pods={"next": (Level.L2, 29)}, taints=(TAINT,), age_s=-61)
    leaders.node("cold", cold_mbps)
    await leaders.term(after_s=61)
    assert leaders.evicted == evicted


async def test_an_eviction_that_cannot_be_saved_is_not_requested():
    leaders = Leaders()
    leaders.can_save = False
    await leaders.term()
    assert leaders.evicted == []
