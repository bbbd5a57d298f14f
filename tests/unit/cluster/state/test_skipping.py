"""A loop goes on after an object on which it fails."""

from contextlib import ExitStack

from netqos.cluster.model.keys import PROJECT_LABEL
from netqos.cluster.model.kinds import parse_project
from netqos.cluster.model.records import Pod, parse_namespace, parse_pod
from netqos.cluster.quota.resync import Census
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.settings.values import Settings
from testbed.cluster.objects import pod


def test_a_namespace_that_cannot_be_counted_gets_one_event_and_the_others_are_counted(monkeypatch):
    context = create_context(Options(), Settings())
    view, created = context.view, []
    monkeypatch.setattr("netqos.cluster.api.events._LOG.error", lambda *_, **__: None)
    monkeypatch.setattr(context.events._queue, "put_nowait", created.append)
    view.projects.put("shop", parse_project({"metadata": {"name": "shop"}, "spec": {"grants": {}}}))
    for name in ("bad", "good"):
        view.namespaces.put(
            name, parse_namespace({"metadata": {"name": name, "labels": {PROJECT_LABEL: "shop"}}})
        )
    good = pod("web", egress="5M")
    good["metadata"] |= {"namespace": "good", "uid": "1"}
    view.pods.put("good/web", parse_pod(good, Settings()))
    view.pods.put("bad/web", Pod(uid="2", namespace="bad", name="web", claim=None))
    with ExitStack() as stack:
        census = Census(context, stack)
        for _ in range(2):
            census.clear()
            assert 5_000_000 in census.of("shop").values()
    assert [(event["reason"], event["involvedObject"]["name"]) for event in created] == [
        ("ObjectSkipped", "bad")
    ]
