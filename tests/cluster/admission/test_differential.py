"""An operation that adds no claim, level, protected node, reserved key or invalid value works as without netqos.

Every request is a dry run, sent once before the install and once after it.
"""

from __future__ import annotations

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

from netqos.cluster.manifests.bundle import cluster_objects
from netqos.cluster.manifests.installation import Installation
from netqos.cluster.model.keys import MBPS
from testbed.apiserver.client import JSON, ApiError
from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import pod
from testbed.cluster.plane import NAMESPACE
from testbed.waiting import wait_until
from tests.cluster.admission.calls import refusal_if_any
from tests.cluster.admission.operations import CONTENTS, KINDS, manifest, requests_on

BINDINGS = [
    document
    for document in cluster_objects(Installation())
    if document["kind"] == "ValidatingAdmissionPolicyBinding"
]


@pytest.fixture
def install(plane, objects, own_controllers):
    """Switch the admission policies off. Provide the function that restores them and starts the controller."""
    arguments = ("create", "secret", "generic", "other", "--dry-run=server", f"--namespace={NAMESPACE}")
    account = f"--as=system:serviceaccount:{NAMESPACE}:netqos-controller"

    def has_policies():
        return "may create only" in plane.kubectl(*arguments, account, check=False).stderr

    def restore():
        plane.apply(BINDINGS)
        wait_until(has_policies)

    def install():
        restore()
        own_controllers.start(replicas=1, direct=True)

    for binding in BINDINGS:
        plane.api.delete(plane.api.path_of(binding))
    try:
        wait_until(lambda: not has_policies())
        yield install
    finally:
        restore()


def create_namespaces(objects):
    roomy, strict = objects.unique("roomy"), objects.unique("strict")
    objects.project(roomy)
    objects.quota(strict, {"egress": "1M", "ingress": "1M"})
    objects.project(strict, levels=["l2"], quotas=[strict])
    projects = {"plain": None, "roomy": roomy, "strict": strict, "missing": "missing", "gone": roomy}
    return {place: objects.namespace(project) for place, project in projects.items()}


def create_objects(api, place, namespace):
    """Fill a namespace, and return its requests by name."""
    requests = {}
    for kind, content in itertools.product(KINDS, CONTENTS):
        if (content == "oversized" and place != "plain") or (place == "gone" and content != "limited"):
            continue
        body, collection = (
            manifest(kind, f"{kind.lower()}-{content}", content),
            KINDS[kind].path(namespace=namespace),
        )
        api.create(collection, body)
        # A missing project may have a default limit, so each further pod could be a claim.
        may_add_pods = content == "unlimited" and place != "missing"
        for name, *request in requests_on(body, content, namespace, may_add_pods=may_add_pods):
            if (place, name) != ("missing", "autoscale"):
                requests[place, kind, content, name] = request
        requests[place, kind, "list"] = "GET", collection, None, JSON
        requests[place, kind, "delete all"] = "DELETE", collection, None, JSON
        if place in {"plain", "roomy"}:
            requests[place, kind, "create"] = "POST", collection, manifest(kind, "new", "unlimited"), JSON
    if place == "gone":
        path = f"/api/v1/namespaces/{namespace}"
        api.call("PUT", f"{path}/finalize", api.delete(path) | {"spec": {"finalizers": []}})
        wait_until(
            lambda: "not found" in refusal_if_any(api.create, f"{path}/pods", pod("new"), dryRun="All")
        )
    return requests


def send(api, requests):
    """Return the status and the message of each response."""

    def answer(request):
        method, path, body, content = request
        try:
            api.call(method, path, body, content=content, query={"dryRun": "All", "fieldManager": "tests"})
        except ApiError as problem:
            return problem.status, str(problem)[:400]
        return 200, ""

    with ThreadPoolExecutor(4) as pool:
        return dict(zip(requests, pool.map(answer, requests.values()), strict=True))


def differences(before, after):
    return "\n".join(
        f"{name}: {before[name]} became {after[name]}" for name in after if before[name][0] != after[name][0]
    )


def check_coverage(api, requests, answers):
    """Check that no subresource is left out, and that no write is refused everywhere for a mistake of its own."""
    covered = {
        "/".join(path.partition("/namespaces/")[2].split("/")[1::2]) for _, path, *_ in requests.values()
    }
    for resource in KINDS.values():
        served = {api_resource["name"] for api_resource in api.get(resource.root)["resources"]}
        assert {name for name in served if name.split("/")[0] == resource.plural} <= covered
    writes = {name[-1] for name, (method, *_) in requests.items() if method != "GET"}
    assert writes <= {name[-1] for name, (code, _) in answers.items() if code == 200}


@pytest.mark.timeout(420)
def test_an_operation_that_asks_for_nothing_new_is_answered_as_without_the_controller(objects, install):
    api, namespaces, requests = objects.api, create_namespaces(objects), {}
    objects.node("ordinary", bandwidth="10G")
    for place, namespace in namespaces.items():
        requests |= create_objects(api, place, namespace)
    before = send(api, requests)
    check_coverage(api, requests, before)

    install()
    pods, limited = pods_path(namespaces["plain"]), manifest("Pod", "probe", "limited")
    wait_until(lambda: MBPS.tx in str(api.create(pods, limited, dryRun="All")))
    for content in ("forbidden", "oversized"):
        assert "denied" in refusal_if_any(api.create, pods, manifest("Pod", "probe", content), dryRun="All")
    changed_answers = differences(before, send(api, requests))

    # A pod from after the install also has the mutating webhook's additions.
    for place in ("plain", "roomy"):
        api.delete(pods_path(namespaces[place], "pod-limited"))
        api.create(pods_path(namespaces[place]), manifest("Pod", "pod-limited", "limited"))
        again = {name: request for name, request in requests.items() if name[:3] == (place, "Pod", "limited")}
        changed_answers += differences(before, send(api, again))
    assert not changed_answers, changed_answers
