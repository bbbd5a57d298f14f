from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from netqos.backend import FastPath
from netqos.engine.control.state import LoopPolicy
from netqos.model.desired import NOTHING, DesiredState, DesiredUplink
from netqos.model.health import warning
from netqos.model.ids import CgroupPath
from netqos.model.plan import ApplyResult, Failure, ObservedState, Operation, Plan, Verb
from netqos.model.traffic import Unit
from netqos.runtime.backends.convergence import ROUNDS
from netqos.runtime.backends.runner import BackendRunner
from netqos.runtime.loop.thread import FastLoop
from netqos.settings.values import LoopSettings
from netqos.testing import states
from netqos.testing.clock import FakeClock
from netqos.testing.fakes import FakeBackend, FakeFastPath

WANTED = states.node()


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
def backend() -> FakeBackend:
    return FakeBackend()


@pytest.fixture
def runner(backend: FakeBackend, clock: FakeClock) -> BackendRunner:
    loop = FastLoop("fake", LoopSettings(), on_lost=lambda _reason: None)
    return BackendRunner(backend, loop, lambda _desired, _capabilities: {}, clock)


async def test_the_second_reconcile_writes_nothing(runner: BackendRunner, backend: FakeBackend) -> None:
    first = await runner.reconcile(WANTED)
    writes = backend.kernel.writes
    second = await runner.reconcile(WANTED)
    assert (first.ok, first.applied) == (True, writes)
    assert (second.ok, second.applied, backend.kernel.writes) == (True, 0, writes)
    assert not runner.needs(WANTED)
    assert runner.view().state == "ok"


async def test_a_long_plan_outlasts_the_deadline(runner, backend, monkeypatch):
    monkeypatch.setattr("netqos.runtime.backends.runner.DEADLINE_S", 0.5)
    monkeypatch.setattr("netqos.runtime.backends.runner.OPERATION_S", 60)
    backend.delay_s = 0.04
    result = await runner.reconcile(WANTED)
    assert result.ok
    assert result.applied * backend.delay_s > 0.5


@pytest.mark.parametrize(("expired", "is_available"), [("DEADLINE_S", True), ("PROBE_DEADLINE_S", False)])
async def test_a_probe_has_its_own_deadline(runner, backend, monkeypatch, *, expired, is_available):
    capabilities = await backend.probe()
    monkeypatch.setattr(backend, "probe", lambda: asyncio.sleep(0.01, capabilities))
    monkeypatch.setattr(f"netqos.runtime.backends.runner.{expired}", 0)
    assert await runner.probe() == is_available


async def test_changed_policies_get_a_new_fast_path(clock: FakeClock) -> None:
    """Even without a write: a fast path is bound to the limits that were planned when it was created."""
    backend, totals_bps = FakeBackend(), [1000, 1000, 2000]

    def policies(_desired: DesiredState, path: FastPath) -> dict[Unit, LoopPolicy]:
        levels = states.TX.levels
        assert levels is not None
        loop_policy = LoopPolicy(total_bps=totals_bps[0] * states.M, bands=levels, lends=True, headroom=0.0)
        return dict.fromkeys(path.units, loop_policy)

    loop = FastLoop("fake", LoopSettings(), on_lost=lambda _reason: None)
    runner, paths = BackendRunner(backend, loop, policies, clock), []
    while totals_bps:
        await runner.reconcile(WANTED)
        paths.append(loop.path)
        totals_bps.pop(0)
    await runner.close()
    first, same, other = paths
    assert first is same
    assert other is not None
    assert other is not first
    assert isinstance(first, FakeFastPath)
    assert first.is_closed


async def test_the_loops_objects_are_read_again_before_they_are_changed(clock: FakeClock) -> None:
    backend, levels = FakeBackend(), states.TX.levels
    policy = LoopPolicy(total_bps=1000 * states.M, bands=levels, lends=True, headroom=0.0)
    loop = FastLoop("fake", LoopSettings(), on_lost=lambda _reason: None)
    runner = BackendRunner(backend, loop, lambda _desired, path: dict.fromkeys(path.units, policy), clock)
    await runner.reconcile(WANTED)
    observe, apply, calls = backend.observe, backend.apply, []
    backend.observe = lambda: calls.append(("observe", loop.is_attached)) or observe()
    backend.apply = lambda plan: calls.append(("apply", loop.is_attached)) or apply(plan)
    await runner.reconcile(states.node(tx=states.direction(500 * states.M)))
    assert (calls[:2], loop.is_attached) == ([("observe", False), ("apply", False)], True)
    await runner.close()


async def test_failed_write_is_reported_and_retried(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock
) -> None:
    backend.kernel.fail_next(10_000)
    result = await runner.reconcile(WANTED)
    assert not result.ok
    assert (await runner.is_drifted(), runner.view().state) == (False, "failing")
    assert {finding.code for finding in runner.view().findings} == {"not-applied"}
    backend.kernel.fail_next(-1)
    backend.kernel._failures.clear()
    clock.advance(0.5)
    assert await runner.is_drifted()
    assert (await runner.reconcile(WANTED)).ok
    assert (runner.view().state, runner.view().findings) == ("ok", ())


@pytest.mark.parametrize(
    "case",
    [
        ((), "failing", ["not-applied"]),
        (("pod default/web",), "degraded", ["not-applied", "not-enforced"]),
        (("rx", "up0"), "degraded", ["not-applied", "not-enforced", "not-enforced"]),
    ],
)
async def test_permanent_failure_delays_no_other_change(
    runner: BackendRunner,
    backend: FakeBackend,
    clock: FakeClock,
    case: tuple[tuple[str, ...], str, list[str]],
) -> None:
    concerns, state, codes = case
    apply, tried = backend.apply, []

    async def refusing(plan: Plan) -> ApplyResult:
        *others, last = plan.operations
        if not is_refused(last):
            return await apply(plan)
        tried.append(clock.monotonic())
        done = await apply(replace(plan, operations=tuple(others)))
        failure = Failure(operation=replace(last, concerns=concerns), code="ENOTSUP", message="no")
        return replace(done, failures=(failure,))

    refused = backend.plan(WANTED, await backend.observe()).operations[-1].subject

    def is_refused(operation: Operation) -> bool:
        return operation.subject == refused

    backend.apply = refusing  # type: ignore[method-assign]
    await runner.reconcile(WANTED)
    whole = dict(backend.kernel.things)
    for _ in range(20):
        backend.kernel.behind_your_back()
        clock.advance(100.0)
        assert await runner.is_drifted()
        await runner.reconcile(WANTED)
        assert backend.kernel.things == whole
    assert (runner.view().state, [finding.code for finding in runner.view().findings]) == (state, codes)
    passes = len(set(tried))
    for _ in range(10):
        clock.advance(1.0)
        assert not await runner.is_drifted()
    assert len(set(tried)) == passes


CHANGED = states.node((*states.PODS, states.pod("ns/new", addresses=("10.88.0.99",), tx_bps=7 * states.M)))


def trusting(backend: FakeBackend) -> list[str]:
    """Make observations valid for 0.4 s, and return a log of the backend's calls from now on."""
    observe, is_untouched, calls = backend.observe, backend.is_untouched, list[str]()

    async def trusted() -> ObservedState:
        calls.append("observe")
        return replace(await observe(), trusted_s=0.4)

    async def noted() -> bool:
        calls.append("is_untouched")
        return await is_untouched()

    backend.observe, backend.is_untouched = trusted, noted  # type: ignore[method-assign]
    return calls


@pytest.mark.parametrize("case", [(0.3, "observe"), (0.5, "is_untouched")])
async def test_change_is_planned_from_a_recent_observation(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock, case: tuple[float, str]
) -> None:
    calls = trusting(backend)
    await runner.reconcile(WANTED)
    calls.clear()
    later_s, first = case
    clock.advance(later_s)
    assert (await runner.reconcile(CHANGED)).ok
    assert (calls[0], calls[-1]) == (first, "observe")


async def test_recent_drift_is_repaired_in_the_same_pass(runner: BackendRunner, backend: FakeBackend) -> None:
    await runner.reconcile(CHANGED)
    wanted = dict(backend.kernel.things)
    trusting(backend)
    await runner.reconcile(WANTED)
    backend.kernel.behind_your_back()
    assert (await runner.reconcile(CHANGED)).ok
    assert backend.kernel.things == wanted


async def test_empty_plan_is_verified_by_a_drift_check(runner: BackendRunner, backend: FakeBackend) -> None:
    calls = trusting(backend)
    await runner.reconcile(WANTED)
    wanted = dict(backend.kernel.things)
    backend.kernel.behind_your_back()
    calls.clear()
    await runner.reconcile(replace(WANTED, critical_cgroups=((CgroupPath("/a.slice"), 7),)))
    assert (calls, backend.kernel.things) == (["is_untouched", "observe", "observe"], wanted)


async def test_adapting_to_the_node_is_not_counted_as_a_repair(
    runner: BackendRunner, backend: FakeBackend
) -> None:
    plan = backend.plan

    def following(desired: DesiredState, observed: ObservedState) -> Plan:
        made = plan(desired, observed)
        return replace(
            made, operations=tuple(replace(operation, is_repair=False) for operation in made.operations)
        )

    await runner.reconcile(WANTED)
    backend.plan = following  # type: ignore[method-assign]
    for _ in range(5):
        backend.kernel.behind_your_back()
        assert await runner.is_drifted()
        assert (await runner.reconcile(WANTED)).applied
    assert (runner.view().repairs, runner.view().state, runner.view().findings) == (0, "ok", ())


async def test_failure_is_dropped_when_its_operation_is_no_longer_planned(
    runner: BackendRunner, backend: FakeBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    plan, apply = backend.plan, backend.apply
    gone = Operation(verb=Verb.CREATE, subject="redirect at the egress of veth0")
    plans = iter([(gone,)])

    def with_one_that_goes(desired: DesiredState, observed: ObservedState) -> Plan:
        planned = plan(desired, observed)
        return replace(planned, operations=(*planned.operations, *next(plans, ())))

    async def failing(planned: Plan) -> ApplyResult:
        operations = tuple(operation for operation in planned.operations if operation is not gone)
        done = await apply(replace(planned, operations=operations))
        failed = gone in planned.operations
        return replace(
            done, failures=(Failure(operation=gone, code="ENODEV", message="gone"),) if failed else ()
        )

    monkeypatch.setattr(backend, "plan", with_one_that_goes)
    monkeypatch.setattr(backend, "apply", failing)
    assert (await runner.reconcile(WANTED)).ok
    assert (runner.view().state, runner.view().findings) == ("ok", ())


async def test_removed_object_is_restored(runner: BackendRunner, backend: FakeBackend) -> None:
    await runner.reconcile(WANTED)
    whole = dict(backend.kernel.things)
    backend.kernel.behind_your_back()
    assert await runner.is_drifted()
    await runner.reconcile(WANTED)
    assert backend.kernel.things == whole
    assert (runner.view().repairs, await runner.is_drifted()) == (1, False)


async def test_third_repair_within_a_minute_is_postponed(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock
) -> None:
    await runner.reconcile(WANTED)
    whole = dict(backend.kernel.things)
    key = next(reversed(whole))
    for _ in range(3):
        assert backend.kernel.behind_your_back() == key
        assert await runner.is_drifted()
        await runner.reconcile(WANTED)
        clock.advance(5.0)
    assert key not in backend.kernel.things
    assert runner.view().state == "backing-off"
    assert {finding.code for finding in runner.view().findings} == {"repair-backoff"}
    assert not await runner.is_drifted()
    clock.advance(10.0)
    assert await runner.is_drifted()
    await runner.reconcile(WANTED)
    assert backend.kernel.things == whole
    assert runner.view().state == "ok"


async def test_objects_that_vanish_with_their_device_are_not_drift(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock
) -> None:
    await runner.reconcile(WANTED)
    whole = dict(backend.kernel.things)
    for _ in range(3):
        backend.kernel.behind_your_back()
        backend.kernel.fail_next(ROUNDS, "ENODEV")
        assert not (await runner.reconcile(WANTED)).ok
        clock.advance(1.0)
        await runner.reconcile(WANTED)
        assert backend.kernel.things == whole
    assert (runner.view().state, runner.view().repairs) == ("ok", 0)


@pytest.mark.parametrize(
    ("uplink", "state"),
    [(replace(states.uplink(), index=99), "ok"), (replace(states.uplink(), mtu=9000), "backing-off")],
    ids=["recreated", "changed"],
)
async def test_only_a_new_uplink_ends_the_backoff(
    runner: BackendRunner, backend: FakeBackend, uplink: DesiredUplink, state: str
) -> None:
    await runner.reconcile(WANTED)
    for _ in range(3):
        backend.kernel.behind_your_back()
        await runner.reconcile(WANTED)
    assert runner.view().state == "backing-off"
    await runner.reconcile(states.node(uplinks=[uplink]))
    assert runner.view().state == state


async def test_an_incident_is_repaired_as_a_whole_or_not_at_all(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    await runner.reconcile(WANTED)
    plan = backend.plan

    def as_one_incident(desired: DesiredState, observed: ObservedState) -> Plan:
        planned = plan(desired, observed)
        return replace(
            planned, operations=tuple(replace(operation, incident="root") for operation in planned.operations)
        )

    monkeypatch.setattr(backend, "plan", as_one_incident)
    whole = len(backend.kernel.things)
    for lost in (1, 2, 3):
        for _ in range(lost):
            backend.kernel.behind_your_back()
        await runner.reconcile(WANTED)
        clock.advance(5.0)
    assert len(backend.kernel.things) == whole - 3
    assert [finding.subject for finding in runner.view().findings] == ["root"]


async def test_operation_awaiting_a_postponed_incident_is_skipped_and_reported(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    await runner.reconcile(WANTED)
    plan, whole = backend.plan, dict(backend.kernel.things)
    for _ in range(3):
        backend.kernel.behind_your_back()
        await runner.reconcile(WANTED)
        clock.advance(5.0)
    (held,) = [finding.subject for finding in runner.view().findings]

    def awaiting(desired: DesiredState, observed: ObservedState) -> Plan:
        planned = plan(desired, observed)
        waiting = [
            replace(operation, awaits=(held,), concerns=("pod ns/a",)) for operation in planned.operations
        ]
        kept = [
            replace(operation, concerns=("pod ns/b",)) if operation.subject == held else other
            for operation, other in zip(planned.operations, waiting, strict=True)
        ]
        return replace(planned, operations=tuple(kept))

    monkeypatch.setattr(backend, "plan", awaiting)
    backend.kernel.behind_your_back()
    await runner.reconcile(WANTED)
    assert len(backend.kernel.things) == len(whole) - 2
    assert runner.view().state == "degraded"
    assert runner.view().findings[1:] == tuple(
        warning(
            "not-enforced",
            f"pod ns/{name}",
            f"not enforced: {held} differs from the desired state: "
            "another process keeps changing it, so its repair is postponed",
            hint="stop the other software that changes it and run `netqosctl reconcile`, or disable this backend",
        )
        for name in ("a", "b")
    )
    clock.advance(60.0)
    await runner.reconcile(WANTED)
    assert backend.kernel.things == whole


async def test_postponed_node_wide_repair_marks_the_backend_as_backing_off(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nft table holds every workload's elements, so its loss is reported once, not per workload."""
    await runner.reconcile(WANTED)
    plan = backend.plan

    def as_the_table(desired: DesiredState, observed: ObservedState) -> Plan:
        planned = plan(desired, observed)
        reported = [
            replace(operation, incident="table", concerns=("pod ns/a",))
            for operation in planned.operations[1:]
        ]
        first = [replace(operation, incident="table") for operation in planned.operations[:1]]
        return replace(planned, operations=(*first, *reported))

    monkeypatch.setattr(backend, "plan", as_the_table)
    for _ in range(3):
        for _ in range(2):
            backend.kernel.behind_your_back()
        await runner.reconcile(WANTED)
        clock.advance(5.0)
    view = runner.view()
    assert (view.state, [(finding.code, finding.subject) for finding in view.findings]) == (
        "backing-off",
        [("repair-backoff", "table")],
    )


async def test_empty_desired_state_removes_everything(runner: BackendRunner, backend: FakeBackend) -> None:
    await runner.reconcile(WANTED)
    await runner.reconcile(NOTHING)
    assert backend.kernel.things == {}
    assert runner.view().state == "off"


async def test_unavailable_backend_is_probed_again(runner: BackendRunner, backend: FakeBackend) -> None:
    backend.unavailable = "no such kernel"
    assert (await runner.reconcile(WANTED)).applied == 0
    assert (runner.view().state, runner.needs(WANTED)) == ("unavailable", True)
    backend.unavailable = ""
    assert (await runner.reconcile(WANTED)).applied > 0
    assert runner.view().state == "ok"


async def test_plugin_exception_becomes_a_finding(
    runner: BackendRunner, backend: FakeBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken() -> ObservedState:
        raise KeyError("boom")

    monkeypatch.setattr(backend, "observe", broken)
    result = await runner.reconcile(WANTED)
    assert [failure.code for failure in result.failures] == ["KeyError"]
    assert [finding.code for finding in runner.view().findings] == ["backend-failed"]
    assert runner.view().state == "failing"


async def test_a_preview_changes_nothing(runner: BackendRunner, backend: FakeBackend) -> None:
    plan = await runner.preview(WANTED)
    assert len(plan.operations) > 0
    assert backend.kernel.things == {}


async def test_vital_repairs_ignore_backoff(
    runner: BackendRunner, backend: FakeBackend, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    await runner.reconcile(WANTED)
    plan = backend.plan

    def as_vital(desired: DesiredState, observed: ObservedState) -> Plan:
        planned = plan(desired, observed)
        return replace(
            planned, operations=tuple(replace(operation, is_vital=True) for operation in planned.operations)
        )

    monkeypatch.setattr(backend, "plan", as_vital)
    whole = dict(backend.kernel.things)
    for _ in range(6):
        backend.kernel.behind_your_back()
        assert await runner.is_drifted()
        await runner.reconcile(WANTED)
        assert backend.kernel.things == whole
        clock.advance(1.0)
    assert runner.view().repairs == 6
    assert {finding.code for finding in runner.view().findings} == {"repair-backoff"}
