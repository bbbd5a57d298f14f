"""How often kubectl netqos status asks an agent."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from netqos.cli.client import Problem, Unreachable
from netqos.cli.kubectl.access import client
from netqos.cli.kubectl.access.client import Forbidden, Kubectl, name_of
from netqos.cli.kubectl.commands import status
from netqos.cli.kubectl.main import main
from netqos.model.health import error, info, warning
from tests.unit.status import sample


def test_one_query_gives_the_findings_of_the_pods(served, capsys):
    composition = sample.view().composition
    pods = tuple(
        replace(
            pod, findings=(*pod.findings, *(kind("odd", pod.name, "text") for kind in (info, warning, error)))
        )
        for pod in composition.pods
    )
    served.views["a"] = sample.view(composition=replace(composition, pods=pods))
    main(["status", "-o", "json"])
    out = capsys.readouterr().out
    assert (served.queries, out.count('"odd"')) == ([("a", "status")], 3)


@pytest.mark.parametrize(
    ("failures", "queries", "code"),
    [
        ([Unreachable("timeout")], 2, 0),
        ([Problem("error dialing backend")], 2, 0),
        ([Unreachable("timeout")] * 2, 2, 3),
        ([Forbidden("no exec")], 1, 3),
    ],
)
def test_a_query_is_repeated_once_if_that_can_help(served, failures, queries, code):
    served.views["a"] = sample.view()
    served.failures += failures
    assert (main(["status"]), len(served.queries)) == (code, queries)


@pytest.mark.parametrize(("nodes", "expected"), [("a", ["a", "a"]), ("abcd", ["a", "b"])])
def test_silent_agents_take_two_timeouts_with_the_retry(served, monkeypatch, nodes, expected):
    asked = []

    def time_out(_, agent, _command):
        asked.append(name_of(agent))
        raise Unreachable("timeout")

    served.views.update(dict.fromkeys(nodes))
    monkeypatch.setattr(Kubectl, "ask", time_out)
    monkeypatch.setattr(client, "PARALLEL", 1)
    monkeypatch.setattr(client, "time", SimpleNamespace(monotonic=lambda: 10.1 * len(asked)))
    answer = status.collect(Kubectl(flags=(), agent_namespace="", timeout_s=10))
    assert (asked, answer["nodes"][0]["error"]) == (expected, "timeout")
