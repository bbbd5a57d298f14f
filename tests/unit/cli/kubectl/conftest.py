"""A cluster whose agents are real status servers over given snapshots."""

from types import SimpleNamespace

import pytest

from netqos.cli.client import NotFound, StatusClient
from netqos.cli.kubectl.access.client import Kubectl, name_of
from netqos.cli.kubectl.access.kubeconfig import Context
from tests.unit.cli.daemon import running
from tests.unit.status.sample import SampleAgent


@pytest.fixture
def served(monkeypatch):
    """Provide `views` by node, `leases`, the `failures` of the next queries, keys to `omit`, and the `queries` made."""
    cluster = SimpleNamespace(views={}, leases=[], failures=[], omit=[], queries=[])

    def agents(_):
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        return {node: {"metadata": {"name": node}, "status": ready} for node in cluster.views}

    def get(_, path):
        raise NotFound(path)

    def ask(_, agent, command):
        cluster.queries.append((name_of(agent), command))
        if cluster.failures:
            raise cluster.failures.pop()
        with running(SampleAgent(cluster.views[name_of(agent)])) as socket:
            response = StatusClient(str(socket)).get(f"/v1/{command}")
        for key in cluster.omit:
            response.pop(key, None)
        return response

    monkeypatch.setattr(Kubectl, "context", lambda _: Context())
    monkeypatch.setattr(Kubectl, "items", lambda *_, **__: cluster.leases)
    for function in (agents, get, ask):
        monkeypatch.setattr(Kubectl, function.__name__, function)
    return cluster
