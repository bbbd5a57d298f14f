"""How long a refusal waits for the view, with the ledger and the pods on a real API server.

The test records the waits that the gate asks for, so the speed of the machine does not matter.
"""

import asyncio
import json
from unittest.mock import AsyncMock

import pytest

from netqos.cluster.admission.review import parse_review
from netqos.cluster.api.client import Client
from netqos.cluster.quota import review
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.cluster.state.watches import create_informers
from netqos.settings.values import Settings
from testbed.cluster.quotas import tenant
from testbed.waiting import wait_until
from tests.cluster.quota.sequences import KINDS, generated, workload

pytestmark = pytest.mark.usefixtures("controllers")


def review_of(document):
    resource = KINDS[document["kind"]]
    request = {
        "uid": "review",
        "operation": "CREATE",
        "resource": {"group": resource.group, "resource": resource.plural},
        "namespace": document["metadata"]["namespace"],
        "userInfo": {"username": "engine"},
        "object": document,
    }
    body = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}
    return parse_review(json.dumps(body).encode())


async def test_only_a_write_that_could_use_an_existing_charge_waits_long(plane, objects, monkeypatch):
    team = tenant(objects, {"egress": "100M"})
    bodies = [
        generated(workload("Pod", "task", 1, 100)),
        workload("Job", "task", 1, 100),
        workload("StatefulSet", "db", 1, 100),
    ]
    # The API server completes the objects, for example with a Job's selector.
    documents = [
        team.api.create(KINDS[body["kind"]].path(namespace=team.namespace), body, dryRun="All")
        for body in bodies
    ]
    team.api.create(team.pods, workload("Pod", "running", 1, 100))
    team.wait_charged("100M")
    monkeypatch.setattr(review, "wait_until", waits := AsyncMock(wraps=review.wait_until))
    monkeypatch.setattr(review, "_LAG_PER_ROUND_TRIP", 0, raising=False)  # as on an idle machine

    context = create_context(Options(), Settings())
    async with Client(plane.kubeconfig) as context.home:
        context.hub = context.home
        informers = create_informers(context).values()
        tasks = [asyncio.create_task(informer.run()) for informer in informers]
        try:
            await asyncio.to_thread(
                wait_until, lambda: all(informer.store.is_synced for informer in informers)
            )
            gate = review.QuotaGate(context)
            for document in documents:
                assert "exceeded quota" in await gate.review(review_of(document), pytest.fail)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
    assert [call.args[1] for call in waits.call_args_list] == [0.1, 0.1, 0.5]
