"""The work for one object is linear in each of its parts. Work is the number of Python lines that run."""

import json
import sys

import pytest

from netqos.cluster.admission.review import encode_response, parse_review
from netqos.cluster.admission.size import MAX_ENTRIES
from netqos.cluster.admission.webhooks import Webhooks
from netqos.cluster.model.kinds import parse_project, parse_quota
from netqos.cluster.model.records import parse_namespace, parse_node, parse_pod
from netqos.cluster.model.workloads import BUILT_IN_KINDS, parse_workload
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.settings.values import Settings
from tests.cluster.admission.calls import EGRESS_MBPS, PROJECT
from tests.unit.cluster.admission.large_objects import POD, large_deployment, large_pod


def build_webhooks():
    """Build webhooks whose project has defaults and a quota. The quota limits nothing, so no ledger is written."""
    context = create_context(Options(), Settings())
    view, shop = context.view, {"name": "shop", "labels": {PROJECT: "shop"}}
    spec = {
        "grants": {"quotas": ["shop"], "tolerations": ["a"]},
        "defaults": {"ingress": "1M", "tolerations": ["a"]},
    }
    view.namespaces.put("shop", parse_namespace({"metadata": shop}))
    view.projects.put("shop", parse_project({"metadata": shop, "spec": spec}))
    view.quotas.put("shop", parse_quota({"metadata": shop}))
    view.nodes.put(
        "a", parse_node({"metadata": {"name": "a"}, "status": {"allocatable": {EGRESS_MBPS: "1"}}})
    )

    async def no_objects(*_, **__):
        return []

    context.home.list = no_objects
    return Webhooks(context)


def body_of(new, old=None):
    resource = {"resource": "pods"} if new["kind"] == "Pod" else {"group": "apps", "resource": "deployments"}
    request = {
        "uid": "7",
        "operation": "UPDATE" if old else "CREATE",
        "resource": resource,
        "namespace": "shop",
    }
    request |= {"object": new, "oldObject": old}
    return json.dumps({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request})


async def answer(judge, body):
    review = parse_review(body)
    return encode_response(review, await judge(review))["response"]


async def lines_run(part, n):
    """Count the work of creating, editing and watching a pod and a Deployment."""
    webhooks, lines = build_webhooks(), 0
    pods, workloads = (
        [build(part, n, limit) for limit in ("200M", "100M")] for build in (large_pod, large_deployment)
    )

    def count(*_):
        nonlocal lines
        lines += 1
        return count

    before = sys.gettrace()
    sys.settrace(count)
    try:
        await answer(webhooks.mutate, body_of(pods[0]))
        await answer(webhooks.mutate, body_of(*pods))
        for new, old in (pods, workloads):
            assert "containers, resources" not in str(await answer(webhooks.validate, body_of(new, old)))
        parse_pod(pods[0], Settings())
        parse_workload(workloads[0], BUILT_IN_KINDS[0], Settings())
    finally:
        sys.settrace(before)
    return lines


@pytest.mark.parametrize("part", POD)
async def test_ten_times_the_entries_take_at_most_ten_times_the_work(part):
    small, large = await lines_run(part, 60), await lines_run(part, 600)
    assert large <= 11 * small


@pytest.mark.parametrize("part", ["containers", "resources", "tolerations", "node expressions", "owners"])
async def test_an_object_with_too_many_entries_is_refused_unread(part):
    webhooks = build_webhooks()
    pod, workload = (body_of(build(part, MAX_ENTRIES + 1, "1G")) for build in (large_pod, large_deployment))
    assert await answer(webhooks.mutate, pod) == {"uid": "7", "allowed": True}
    for body in (pod, workload):
        assert "more than 2000 containers" in (await answer(webhooks.validate, body))["status"]["message"]
