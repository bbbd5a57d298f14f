"""Callers share readings of the counters, and no backend gets two calls at once."""

import asyncio
from dataclasses import replace

import pytest

from netqos.backend import LeafCounters
from netqos.errors import Retryable
from netqos.model.levels import Direction
from netqos.model.mode import ModeLabel
from netqos.testing.fakes import FakeBackend
from tests.unit.runtime.fake_host import ON, WEB, Host

LEAF = LeafCounters(direction=Direction.TX, sent_bytes=0, sent_packets=0, drops=0, backlog_bytes=0)


async def test_scrapes_plans_and_mode_switches_never_overlap_in_a_backend(monkeypatch, agent_of):
    running, called, violations = [], set(), set()

    def watched(real):
        async def call(backend, *arguments):
            called.add(real.__name__)
            if backend in running or backend.is_closed:
                violations.add(real.__name__)
            running.append(backend)
            await asyncio.sleep(0)
            running.remove(backend)
            return await real(backend, *arguments)

        return call

    methods = {"probe", "observe", "apply", "is_untouched", "counters", "close"}
    for name in methods:
        monkeypatch.setattr(FakeBackend, name, watched(getattr(FakeBackend, name)))
    daemon = Host().start()
    agent = agent_of(daemon)
    for mode in ("enforce", "enforce", "enforce", "observe", "observe", "enforce"):
        daemon.inputs.mode_label.set(ModeLabel(mode))
        await asyncio.gather(agent.counters(0), daemon.run(), agent.plan(), agent.counters(0))
        await daemon.run()
        await asyncio.gather(daemon.run(), agent.counters(0))
    await asyncio.gather(agent.counters(0), daemon.reconciler.close(), agent.counters(0))
    assert (called, violations) == (methods, set())


@pytest.fixture
async def daemon(monkeypatch, agent_of):
    """Return a daemon whose pod sends 1000 bytes before each read, which takes 10 ms."""
    daemon = Host().start()
    daemon.agent, daemon.reads = agent_of(daemon), 0

    async def counters(_backend):
        daemon.reads += 1
        await asyncio.sleep(0)
        daemon.host.clock.advance(0.01)
        return {WEB.uid: (replace(LEAF, sent_bytes=1000 * daemon.reads),)}

    monkeypatch.setattr(FakeBackend, "counters", counters)
    await daemon.run()
    return daemon


async def test_a_reading_is_shared_until_it_is_too_old(daemon):
    first, second = await asyncio.gather(daemon.counters.get(1), daemon.counters.get(1))
    daemon.host.clock.advance(0.5)
    assert first is second is await daemon.counters.get(1)
    assert (await daemon.counters.get(0.4)).since(first)[WEB.uid, Direction.TX].sent_bytes == 1000


async def test_a_single_request_does_not_get_a_monitors_reading(daemon):
    await daemon.counters.get(1)
    assert (await daemon.agent.counters(1)).of(WEB.uid, Direction.TX).sent_bytes == 2000


async def test_no_increase_spans_a_change_of_the_backend(daemon):
    first = await daemon.counters.get(1)
    daemon.inputs.settings.set(replace(ON, backends=("other",)))
    await daemon.run()
    second = await daemon.counters.get(1)
    assert (second.of(WEB.uid, Direction.TX).sent_bytes, second.since(first)) == (2000, {})


async def test_a_failed_read_is_not_a_node_without_pods(daemon, monkeypatch):
    async def fail(_backend):
        raise Retryable("busy")

    monkeypatch.setattr(FakeBackend, "counters", fail)
    assert await daemon.counters.get(0) is None


async def test_a_scrape_gets_the_last_reading_during_a_write(daemon, monkeypatch):
    last, during, real = await daemon.counters.get(0), [], FakeBackend.apply

    async def apply(backend, plan):
        during.append(await daemon.agent.counters(0, wait=False))
        return await real(backend, plan)

    monkeypatch.setattr(FakeBackend, "apply", apply)
    daemon.inputs.workloads.set(())
    await daemon.run()
    assert during[0] is last
    assert await daemon.agent.counters(0, wait=False) is not last
