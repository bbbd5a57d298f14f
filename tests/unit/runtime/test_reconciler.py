from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from netqos.backend import Capabilities
from netqos.model.completeness import Completeness
from netqos.model.ids import IfName
from netqos.model.inputs import NodePolicy
from netqos.model.levels import Direction, Level
from netqos.model.traffic import Unit
from netqos.runtime.reconciler import loop_policies
from netqos.sources.overrides import make_override
from netqos.status.view import OverrideRequest
from netqos.testing import states
from netqos.testing.fakes import FakeBackend, FakeFastPath
from tests.unit.runtime.fake_host import ON, WEB, Host


@pytest.fixture
def host() -> Host:
    return Host()


async def test_first_pass_converges_and_second_writes_nothing(host: Host) -> None:
    agent = host.start()
    first = await agent.run()
    assert first["fake"] > 0
    assert first["files"] > 0
    assert await agent.run() == {}


async def test_a_restart_on_an_unchanged_node_writes_nothing(host: Host) -> None:
    await host.start().run()
    writes = {name: kernel.writes for name, kernel in host.kernels.items()}
    assert await host.start().run() == {"fake": 0, "files": 0}
    assert {name: kernel.writes for name, kernel in host.kernels.items()} == writes


async def test_override_is_applied_and_expires(host: Host) -> None:
    agent = host.start()
    await agent.run()
    before = dict(host.kernel("fake").things)
    request = OverrideRequest(egress="10M", ttl_s=60.0)
    agent.reconciler.overrides.put(make_override(WEB.uid, request, host.clock))
    assert (await agent.run())["fake"] > 0
    assert host.kernel("fake").things != before
    host.clock.advance(60.0)
    assert (await agent.run())["fake"] > 0
    assert host.kernel("fake").things == before


async def test_disabled_backend_is_cleaned_up_even_after_a_restart(host: Host) -> None:
    await host.start().run()
    agent = host.start(replace(ON, backends=("other",)))
    await agent.run()
    assert host.kernel("fake").things == {}
    assert host.kernel("other").things != {}


async def test_cleaned_up_backend_is_dropped(host: Host) -> None:
    await host.start().run()
    assert host.state.documents["backends-used"] == ["fake"]
    agent = host.start(replace(ON, backends=("other",)))
    await agent.run()
    assert list(agent.reconciler.backend_set.runners) == ["other"]
    assert host.state.documents["backends-used"] == ["other"]


async def test_a_backend_can_be_dropped_while_another_task_reads_the_counters(host: Host) -> None:
    agent = host.start(replace(ON, backends=("fake", "other")))
    await agent.run()
    reading = iter(agent.reconciler.backend_set.runners)
    await agent.reconciler.backend_set.forget(next(reading))
    assert list(reading) == ["other"]


async def test_disabled_backend_enforces_until_its_replacement_is_available(host: Host) -> None:
    await host.start().run()
    host.broken.add("other")
    agent = host.start(replace(ON, backends=("other",)))
    await agent.run()
    assert host.kernel("fake").things != {}
    assert "backend-stands-in" in {finding.code for finding in agent.reconciler.findings()}
    host.broken.clear()
    agent = host.start(replace(ON, backends=("other",)))
    await agent.run()
    assert (host.kernel("fake").things, agent.reconciler.backend_set.findings) == ({}, ())


async def test_backend_that_never_enforced_is_not_recorded(host: Host) -> None:
    host.broken.add("other")
    await host.start(replace(ON, backends=("other",))).run()
    assert host.state.documents.get("backends-used", []) == []


async def test_unavailable_backend_is_probed_with_backoff(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.broken.add("fake")
    agent = host.start()
    await agent.run()
    asked = 0
    probe = FakeBackend.probe

    async def count(backend: FakeBackend) -> Capabilities:
        nonlocal asked
        asked += backend.name == "fake"
        return await probe(backend)

    monkeypatch.setattr(FakeBackend, "probe", count)
    for _ in range(100):
        host.clock.advance(0.4)
        await agent.run()
    assert 4 <= asked <= 16


async def test_preview_saves_no_state(host: Host) -> None:
    await host.start().reconciler.preview()
    assert host.state.documents == {}


async def test_backend_keeps_running_if_recreating_it_fails(host: Host) -> None:
    agent = host.start()
    await agent.run()
    host.refused.add("fake")
    agent.inputs.settings.set(replace(ON, backend_options={"fake": {"zap": 1}}))
    await agent.run()
    assert [finding.code for finding in agent.reconciler.backend_set.findings] == ["backend-refused"]
    host.kernel("fake").behind_your_back()
    assert await agent.run() == {"fake": 1}


async def test_changed_option_recreates_the_backend_without_writes(host: Host) -> None:
    agent = host.start()
    await agent.run()
    runner = agent.reconciler.backend_set.runners["fake"]
    agent.inputs.settings.set(replace(ON, backend_options={"fake": {"queue": 1}}))
    assert await agent.run() == {"fake": 0}
    assert agent.reconciler.backend_set.runners["fake"] is not runner


async def test_disabled_qos_without_limits_leaves_no_objects(host: Host) -> None:
    agent = host.start()
    await agent.run()
    agent.inputs.settings.set(replace(ON, policy=NodePolicy(source="file", enabled=False)))
    await agent.run()
    assert host.kernel("fake").things == {}
    assert host.kernel("files").things == {}


async def test_failing_backend_backs_off_without_blocking_others(
    host: Host,
) -> None:
    host.kernel("fake").fail_next(10_000)
    agent = host.start()
    await agent.run()
    assert host.kernel("files").things != {}
    tried = 0
    for _ in range(100):
        host.clock.advance(0.4)
        tried += "fake" in await agent.run()
    assert 2 <= tried <= 8


async def test_new_input_resets_the_backoff_of_a_failing_backend(host: Host) -> None:
    host.kernel("fake").fail_next(10_000)
    agent = host.start()
    await agent.run()
    assert "fake" not in await agent.run()
    agent.inputs.workloads.set(())
    assert "fake" in await agent.run()


async def test_preview_lists_changes_without_applying_them(host: Host) -> None:
    agent = host.start()
    plans = {plan.backend: len(plan.operations) for plan in await agent.reconciler.preview()}
    assert host.kernels["fake"].things == {}
    assert plans == await agent.run()


async def test_drift_check_repairs_a_removed_object(host: Host) -> None:
    agent = host.start()
    await agent.run()
    whole = dict(host.kernel("fake").things)
    host.kernel("fake").behind_your_back()
    assert await agent.run() == {"fake": 1}
    assert host.kernel("fake").things == whole


async def test_manual_reconcile_ignores_repair_backoff(host: Host) -> None:
    agent = host.start()
    await agent.run()
    whole = dict(host.kernel("fake").things)
    for _ in range(3):
        host.kernel("fake").behind_your_back()
        await agent.run()
    assert host.kernel("fake").things != whole
    request = asyncio.create_task(agent.reconciler.request())
    await asyncio.sleep(0)
    await agent.run()
    assert (await request)["fake"].applied == 1
    assert host.kernel("fake").things == whole


async def test_a_request_waits_for_its_own_pass(host: Host) -> None:
    agent = host.start()
    request = asyncio.create_task(agent.reconciler.request())
    await asyncio.sleep(0)
    await agent.run()
    assert (await request)["fake"].ok


async def test_latency_is_measured_from_the_event(host: Host) -> None:
    agent = host.start()
    running = asyncio.create_task(agent.reconciler.run())
    async with asyncio.timeout(5):
        await agent.passed.wait()
        agent.passed.clear()
        agent.inputs.workloads.set(())
        await agent.passed.wait()
    running.cancel()
    assert [report.event_to_applied_s for report in agent.reports[:2]] == [None, 0.0]


def test_each_uplink_gets_its_share_of_the_guarantees() -> None:
    desired = states.node(
        uplinks=(states.uplink("a0", index=2), states.uplink("b0", index=3, tx_bps=500 * states.M))
    )
    a0, b0, all_rx = (
        Unit(Direction.TX, IfName("a0")),
        Unit(Direction.TX, IfName("b0")),
        Unit(Direction.RX, IfName("ifb")),
    )
    path = FakeFastPath(FakeBackend(), (a0, b0, all_rx), lends=True, monotonic=lambda: 0.0)
    policies = loop_policies(desired, path, ON.loop)
    assert {unit: policy.total_bps for unit, policy in policies.items()} == {
        a0: 1000 * states.M,
        b0: 500 * states.M,
        all_rx: 600 * states.M,
    }
    small = policies[b0].bands
    assert [band.guarantee_bps for band in small] == [250 * states.M, 150 * states.M, 100 * states.M]


async def test_events_during_and_just_after_a_pass_are_batched(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("netqos.runtime.reconciler.MAX_BATCH_DELAY_S", 0.01)
    agent = host.start()
    agent.pass_s = 1.0
    agent.inputs.wake.set()
    task = asyncio.create_task(agent.reconciler.run())
    await agent.next_pass()
    for number in range(5):
        agent.inputs.pods.set((replace(WEB, uid=states.pod_uid(f"p{number}"), name=f"p{number}"),))
        await asyncio.sleep(0)
    assert agent.reconciler.passes == 1
    await agent.next_pass()
    assert agent.reports[1].event_to_applied_s is not None
    assert not agent.inputs.wake.is_set
    assert agent.reconciler.composition is not None
    assert {pod.name for pod in agent.reconciler.composition.pods} == {"web", "p4"}
    task.cancel()


async def test_isolated_change_is_applied_without_delay(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("netqos.runtime.reconciler.MAX_BATCH_DELAY_S", 3600.0)
    agent = host.start()
    agent.pass_s = 1.0
    task = asyncio.create_task(agent.reconciler.run())
    await agent.next_pass()
    await asyncio.sleep(0)
    agent.inputs.pods.set((replace(WEB, uid=states.pod_uid("late"), name="late"),))
    await agent.next_pass()
    task.cancel()


@pytest.mark.parametrize(("level", "is_reported"), [(Level.L1, True), (None, False), ("auto", False)])
async def test_a_backend_that_ignores_host_ingress_leads_to_a_finding(host, level, is_reported):
    agent = host.start(replace(ON, host_ingress=level))
    await agent.run()
    messages = [
        finding.message
        for finding in agent.reconciler.findings()
        if finding.code == "host-ingress-not-enforced"
    ]
    assert ["fake cannot shape them" in message for message in messages] == [True] * is_reported


@pytest.mark.parametrize(("delivered", "failures"), [(Completeness.POLICY, 0), (Completeness.ALL, 1000)])
async def test_disabled_backend_enforces_until_its_replacement_has_applied_everything(
    host, delivered, failures
):
    await host.start().run()
    agent = host.start(replace(ON, backends=("other",)))
    agent.inputs.delivered.set(delivered)
    host.kernel("other").fail_next(failures)
    await agent.run()
    assert host.kernel("fake").things != {}
    assert "backend-stands-in" in {finding.code for finding in agent.reconciler.findings()}
