"""The daemon is ready only once a pass with all inputs has been applied, and deletes only what is known to be gone."""

from dataclasses import replace

import pytest

from netqos.kube.nodes import ParsedNode
from netqos.model.completeness import Completeness, with_completeness
from netqos.sources.informers import KubeInputs
from netqos.testing import states
from tests.unit.runtime.fake_host import WEB, Host


async def waiting_daemon(agent_of):
    """Return a daemon that has run one pass without its sources, and the agent that serves its status."""
    daemon = Host().start(pods=())
    daemon.inputs.delivered.set(Completeness.NONE)
    await daemon.run()
    return daemon, agent_of(daemon)


async def test_not_ready_while_the_first_complete_pass_is_being_applied(monkeypatch, agent_of):
    daemon, agent = await waiting_daemon(agent_of)
    seen = {}
    for name, runner in daemon.reconciler.all_runners().items():

        async def apply(plan, name=name, real=runner.backend.apply):
            seen[name] = agent.view().ready
            return await real(plan)

        monkeypatch.setattr(runner.backend, "apply", apply)
    daemon.inputs.pods.set((WEB,))
    daemon.inputs.delivered.set(Completeness.ALL)
    await daemon.run()
    assert seen == {"fake": False, "files": False}
    assert agent.view().ready


async def test_a_preview_does_not_make_it_ready(agent_of):
    daemon, agent = await waiting_daemon(agent_of)
    daemon.inputs.delivered.set(Completeness.ALL)
    await agent.plan()
    assert not agent.view().ready


async def test_a_saved_policy_allows_deletions_but_is_not_readiness(agent_of):
    daemon, agent = await waiting_daemon(agent_of)
    daemon.inputs.delivered.set(Completeness.PODS)
    await daemon.run()
    assert daemon.reconciler.completeness is Completeness.ALL
    assert not agent.view().ready


@pytest.mark.parametrize(
    ("responded", "expected"),
    [
        ({"node"}, Completeness.NONE),
        ({"node", "pods"}, Completeness.PODS),
        ({"node", "nodeslo"}, Completeness.POLICY),
        ({"node", "nodeslo", "pods"}, Completeness.ALL),
    ],
)
def test_a_list_is_final_only_if_the_node_exists(responded, expected):
    inputs = KubeInputs(responded=frozenset(responded), node=ParsedNode(uid="u", bandwidth=None))
    assert inputs.completeness is expected
    assert replace(inputs, node=None).completeness is Completeness.NONE


def test_backends_see_the_released_flags():
    seen = {
        completeness: with_completeness(states.node(), completeness)
        for completeness in Completeness.__members__.values()
    }
    assert {
        completeness.name: (state.complete, state.is_policy_known) for completeness, state in seen.items()
    } == {
        "NONE": (False, False),
        "PODS": (False, False),
        "POLICY": (False, True),
        "ALL": (True, True),
    }
