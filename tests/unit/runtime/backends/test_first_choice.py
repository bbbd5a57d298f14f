"""`auto` on a fast uplink: what it chooses, when, and that it then stays."""

import shutil
from dataclasses import dataclass, field, replace

import pytest

from netqos.engine.capacity.limits import ALL_UPLINKS
from netqos.engine.capacity.state import AppliedTotal
from netqos.errors import Retryable
from netqos.host.state import StateFolder, delete_documents
from netqos.model.completeness import Completeness
from netqos.model.inputs import NO_LIMITS, NodePolicy
from netqos.model.levels import Direction, PerDirection
from netqos.model.mode import Mode
from netqos.model.traffic import Unit
from netqos.runtime.backends.first_choice import DOCUMENT, KEEPS_TC
from netqos.runtime.backends.registry import REPROBE_S, USED, load_first_choice
from netqos.testing.fakes import FakeBackend
from tests.compat.release import RELEASES, each_of
from tests.unit.runtime.backends.default_choice import DEFAULT, codes
from tests.unit.runtime.fake_host import NODE, Host

G = 1_000_000_000


def with_total(total_bps):
    return replace(DEFAULT, bandwidth=PerDirection(tx=total_bps, rx=total_bps))


FAST = with_total(9 * G)
SLOW = with_total(9 * G - 1)
NO_TOTAL = replace(DEFAULT, bandwidth=NO_LIMITS)
OBSERVING = replace(FAST, mode=Mode.OBSERVE)
MULTIQUEUE = replace(NODE, uplinks=(replace(NODE.uplinks[0], is_multiqueue=True),))


class FakeEbpf(FakeBackend):
    def __init__(self, host):
        super().__init__(host.kernel("ebpf"), name="ebpf", unavailable="no rights" * ("ebpf" in host.broken))
        self._host = host

    async def shortfalls(self, _desired, **_node):
        return self._host.shortfalls


@dataclass
class FastHost(Host):
    shortfalls: list[str] = field(default_factory=list)

    def build(self, settings, names):
        backends, findings = super().build(settings, names)
        return [FakeEbpf(self) if backend.name == "ebpf" else backend for backend in backends], findings

    def boot(self, settings, node=MULTIQUEUE):
        self.kernels.clear()
        agent = self.start(settings)
        agent.inputs.node.set(node)
        return agent


async def chosen(agent, settings=None):
    """Run a pass, with new settings if given, and return the one backend that is left."""
    if settings is not None:
        agent.inputs.settings.set(settings)
    await agent.run()
    (name,) = agent.reconciler.backend_set.runners
    return name


@pytest.mark.parametrize(
    ("settings", "node", "expected"),
    [
        (FAST, MULTIQUEUE, "ebpf"),
        (replace(FAST, bandwidth=PerDirection(tx=G, rx=9 * G)), MULTIQUEUE, "ebpf"),
        (SLOW, MULTIQUEUE, "tc"),
        (with_total(100 * G), NODE, "tc"),
        (replace(FAST, backend_options={"tc": {}}), MULTIQUEUE, "tc"),
        (replace(FAST, backend_options={"ebpf": {"horizon": "30ms"}}), MULTIQUEUE, "ebpf"),
        (replace(FAST, backends=("tc",)), MULTIQUEUE, "tc"),
    ],
)
async def test_ebpf_needs_several_queues_and_9g_and_no_setting_for_tc(settings, node, expected):
    assert await chosen(FastHost().boot(settings, node)) == expected


@pytest.mark.parametrize(
    ("obstacle", "reason"),
    [
        ({"shortfalls": ["no fq"]}, "no fq"),
        ({"broken": {"ebpf"}}, "no rights"),
    ],
)
async def test_a_node_keeps_tc_and_its_reason_after_an_obstacle_has_gone(obstacle, reason):
    host = FastHost(**obstacle)
    agent = host.boot(FAST)
    assert await chosen(agent) == "tc"
    assert codes(agent) == set()
    rebooted = FastHost(state=host.state).boot(FAST)
    assert await chosen(rebooted) == "tc"
    assert reason in rebooted.reconciler.choice.reason


@pytest.mark.parametrize(
    ("first", "later", "expected"),
    [
        (FAST, SLOW, "ebpf"),
        (FAST, NO_TOTAL, "ebpf"),
        (SLOW, FAST, "tc"),
        (replace(FAST, backends=("tc",)), FAST, "tc"),
    ],
)
async def test_the_choice_outlasts_other_settings_observing_and_a_reboot(first, later, expected):
    host = FastHost()
    agent = host.boot(first)
    assert await chosen(agent) == expected
    assert await chosen(agent, later) == expected
    assert await chosen(agent, replace(later, mode=Mode.OBSERVE)) == expected
    assert await chosen(host.boot(later)) == expected


async def test_a_total_that_the_estimator_has_lowered_does_not_count():
    agent = FastHost().boot(replace(FAST, baseline=G))
    agent.inputs.path_limits.set({Unit(direction, ALL_UPLINKS): AppliedTotal(G) for direction in Direction})
    assert await chosen(agent) == "ebpf"
    assert agent.reconciler.composition.desired.uplinks[0].total_bps == PerDirection(tx=G, rx=G)


async def test_observing_names_the_backend_that_would_run_and_decides_nothing():
    host = FastHost()
    agent = host.boot(OBSERVING)
    assert await chosen(agent) == "ebpf"
    assert agent.reconciler.choice.reason.startswith("ebpf, because up0")
    assert await chosen(agent, replace(SLOW, mode=Mode.OBSERVE)) == "tc"
    host.shortfalls = ["a foreign root qdisc"]
    assert await chosen(agent, OBSERVING) == "tc"
    host.shortfalls = []
    host.clock.advance(REPROBE_S)
    assert await chosen(agent) == "ebpf"
    assert DOCUMENT not in host.state.documents
    host.shortfalls = ["a foreign root qdisc"]
    assert await chosen(agent, FAST) == "tc"


@pytest.mark.parametrize(("settings", "expected"), [(OBSERVING, "ebpf"), (FAST, "tc")])
async def test_a_failed_search_for_tcs_objects_keeps_tc_only_on_a_node_that_enforces(
    settings, expected, monkeypatch
):
    async def has_objects(_backend):
        raise Retryable("netlink failed")

    monkeypatch.setattr(FakeBackend, "has_objects", has_objects, raising=False)
    agent = FastHost().start(settings, discover=("tc",))
    agent.inputs.node.set(MULTIQUEUE)
    assert await chosen(agent) == expected


READS = [(FakeEbpf, "shortfalls"), (FakeEbpf, "probe"), (FakeBackend, "has_objects")]


def start_with_failures(host, monkeypatch, read, problems):
    """Start a new node on which one read raises each of `problems` before it works."""
    backend_class, method = read
    working = getattr(backend_class, method, None)

    async def failing(*arguments, **keywords):
        if problems:
            raise problems.pop()
        return working is not None and await working(*arguments, **keywords)

    monkeypatch.setattr(backend_class, method, failing, raising=False)
    agent = host.start(FAST, discover=("tc",))
    agent.inputs.node.set(MULTIQUEUE)
    return agent


@pytest.mark.parametrize("read", READS)
async def test_a_failed_read_is_repeated_before_the_node_decides(read, monkeypatch):
    agent = start_with_failures(FastHost(), monkeypatch, read, [Retryable("netlink failed"), TimeoutError()])
    assert await chosen(agent) == "ebpf"
    assert codes(agent) == set()


@pytest.mark.parametrize("read", READS)
async def test_a_read_that_keeps_failing_leaves_the_decision_to_the_next_start(read, monkeypatch):
    host = FastHost()
    problems = [Retryable("netlink failed")] * 100
    agent = start_with_failures(host, monkeypatch, read, problems)
    assert await chosen(agent) == "tc"
    problems.clear()
    host.clock.advance(REPROBE_S)
    assert await chosen(agent, SLOW) == "tc"
    assert await chosen(agent, FAST) == "tc"
    assert await chosen(host.boot(FAST)) == "ebpf"


async def test_tc_runs_without_a_verdict_until_the_total_is_known():
    host = FastHost()
    assert await chosen(host.boot(NO_TOTAL)) == "tc"
    rebooted = host.boot(NO_TOTAL)
    assert await chosen(rebooted) == "tc"
    assert await chosen(rebooted, FAST) == "ebpf"


@pytest.mark.parametrize(("in_file", "in_nodeslo", "expected"), [(SLOW, 10 * G, "ebpf"), (FAST, G, "tc")])
async def test_the_decision_waits_for_the_sources_of_the_total(in_file, in_nodeslo, expected):
    agent = FastHost().boot(in_file)
    agent.inputs.delivered.set(Completeness.NONE)
    await agent.run()
    agent.inputs.slo.set(NodePolicy(source="nodeslo", total=PerDirection(tx=in_nodeslo, rx=in_nodeslo)))
    agent.inputs.delivered.set(Completeness.ALL)
    assert await chosen(agent) == expected


async def test_a_dry_run_saves_nothing():
    host = FastHost()
    plans = await host.boot(FAST).reconciler.preview()
    assert plans[0].backend == "ebpf"
    assert host.state.documents == {}


async def test_the_pod_network_overrides_a_verdict_for_tc():
    agent = FastHost().boot(SLOW)
    assert await chosen(agent) == "tc"
    agent.inputs.node.set(replace(MULTIQUEUE, pod_network="Cilium"))
    assert await chosen(agent) == "ebpf"


async def test_a_node_returns_to_ebpf_after_it_could_not_run():
    host = FastHost()
    await host.boot(FAST).run()
    host.broken.add("ebpf")
    agent = host.boot(FAST)
    await agent.run()
    assert agent.reconciler.enabled_backends() == ("tc",)
    assert "backend-fallback" in codes(agent)
    host.broken.clear()
    assert await chosen(host.boot(FAST)) == "ebpf"


async def test_a_fallback_after_observing_is_no_rollback_and_hides_no_later_one():
    host = FastHost()
    agent = host.boot(FAST)
    await agent.run()
    await chosen(agent, OBSERVING)
    host.broken.add("ebpf")
    for _ in range(2):
        assert await chosen(host.boot(FAST)) == "tc"
    host.broken.clear()
    assert await chosen(host.boot(FAST)) == "ebpf"
    host.state.save(USED, ["tc"])
    assert await chosen(host.boot(FAST)) == "tc"


async def test_a_node_keeps_the_tc_of_a_rollback():
    host = FastHost()
    await host.boot(FAST).run()
    host.state.save(USED, ["tc"])
    assert await chosen(host.boot(FAST)) == "tc"


@pytest.mark.parametrize("document", [None, 7, {"backend": "terway", "reason": ""}, {"backend": "ebpf"}])
async def test_a_node_that_lists_tc_keeps_it_without_a_valid_verdict(document):
    host = FastHost()
    host.state.documents = {USED: ["tc"], DOCUMENT: document}
    assert await chosen(host.boot(OBSERVING)) == "tc"
    assert await chosen(host.boot(FAST)) == "tc"


@each_of(RELEASES)
def test_a_releases_state_keeps_tc_until_a_cleanup_also_after_observing(released, tmp_path):
    folder = shutil.copytree(released.fixtures / "state", tmp_path / "state")
    state = StateFolder(folder)
    assert load_first_choice(state).verdict == KEEPS_TC
    state.save(USED, [])
    for document in (folder / "backends/tc").iterdir():
        document.unlink()
    assert load_first_choice(state).verdict == KEEPS_TC
    delete_documents(folder)
    assert load_first_choice(state).verdict is None
