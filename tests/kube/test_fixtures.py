"""The API server and its fixtures behave as the source tests assume."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from netqos.rig.namespaces import sweep_folders
from testbed.apiserver.client import Api, ApiError
from testbed.apiserver.kube import NODES, Kube, pods_path
from testbed.apiserver.programs import Programs
from testbed.apiserver.server import ApiServer
from testbed.apiserver.tokens import claims_of, resign
from testbed.environment import ROOT
from testbed.faults.replies import status
from tests.apiserver.fixtures import MakeProxy


def test_each_test_has_a_namespace_and_a_node(kube: Kube) -> None:
    assert kube.api.get(f"/api/v1/namespaces/{kube.namespace}")["metadata"]["name"] == kube.namespace
    assert kube.api.get(f"{NODES}/{kube.node}")["metadata"]["name"] == kube.node
    selected = kube.api.get("/api/v1/pods", fieldSelector=f"spec.nodeName={kube.node}")
    assert selected["items"] == []


def test_pod_status_is_reported_like_a_kubelet(kube: Kube) -> None:
    pod = kube.create_pod("web", ips=["10.88.0.10", "fd00:88::10"], annotations={"a/b": "c"})
    assert pod["spec"]["nodeName"] == kube.node
    assert pod["metadata"]["annotations"] == {"a/b": "c"}
    assert {key: pod["status"][key] for key in ("phase", "podIP", "podIPs", "qosClass")} == {
        "phase": "Running",
        "podIP": "10.88.0.10",
        "podIPs": [{"ip": "10.88.0.10"}, {"ip": "fd00:88::10"}],
        "qosClass": "BestEffort",
    }


def test_pods_are_created_in_bulk(kube: Kube) -> None:
    made = kube.create_pods(20, prefix="web", annotations={"a": "b"})
    assert [pod["metadata"]["name"] for pod in made] == [f"web-{n}" for n in range(20)]
    assert [pod["status"]["podIP"] for pod in made] == [f"10.88.0.{n + 1}" for n in range(20)]
    listed = kube.api.get(pods_path(kube.namespace), limit=15)
    assert (len(listed["items"]), listed["metadata"]["remainingItemCount"]) == (15, 5)


def test_pod_address_can_be_added_changed_and_removed(kube: Kube) -> None:
    assert "podIP" not in kube.create_pod("web", phase=None)["status"]
    assert kube.report_pod("web", ips=["10.88.0.1"], phase="Running")["status"]["podIP"] == "10.88.0.1"
    assert kube.report_pod("web", ips=["10.88.0.2"])["status"]["podIPs"] == [{"ip": "10.88.0.2"}]
    gone = kube.report_pod("web", ips=[], phase="Succeeded")["status"]
    assert ("podIP" in gone, gone["phase"]) == (False, "Succeeded")


def test_a_pod_may_be_of_any_class_and_priority(kube: Kube) -> None:
    resources = {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "1", "memory": "1Gi"}}
    container = {"name": "main", "image": "example.org/none:1", "resources": resources}
    pod = kube.create_pod(
        "dns",
        spec={"containers": [container], "priorityClassName": "system-node-critical", "hostNetwork": True},
    )
    assert (pod["status"]["qosClass"], pod["spec"]["priority"]) == ("Guaranteed", 2000001000)


def test_annotations_and_labels_change(kube: Kube) -> None:
    kube.create_pod("web", labels={"koordinator.sh/qosClass": "LS"}, annotations={"x": "1", "y": "2"})
    assert kube.annotate_pod("web", {"x": None, "z": "3"})["metadata"]["annotations"] == {"y": "2", "z": "3"}
    labels = kube.label_pod("web", {"koordinator.sh/qosClass": "BE"})["metadata"]["labels"]
    assert labels == {"koordinator.sh/qosClass": "BE"}


def test_pod_terminates_and_frees_its_name(kube: Kube) -> None:
    first = kube.create_pod("web-0")
    assert kube.terminate_pod("web-0")["metadata"]["deletionTimestamp"]
    kube.remove_pod("web-0")
    with pytest.raises(ApiError) as raised:
        kube.api.get(pods_path(kube.namespace, "web-0"))
    assert raised.value.status == 404
    assert kube.create_pod("web-0")["metadata"]["uid"] != first["metadata"]["uid"]


def test_watch_yields_events_and_ends(kube: Kube) -> None:
    version = kube.api.get(pods_path(kube.namespace))["metadata"]["resourceVersion"]
    kube.create_pod("web", phase=None)
    kube.remove_pod("web")
    events = [
        event["type"]
        for event in kube.api.watch(pods_path(kube.namespace), timeout_s=1, resourceVersion=version)
    ]
    assert events[:1] == ["ADDED"]
    assert events[-1] == "DELETED"


def test_service_account_is_limited_to_its_rules(kube: Kube) -> None:
    rules = [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]
    user = kube.create_service_account("reader", rules=rules)
    token = kube.request_token("reader")
    assert claims_of(token)["sub"] == user
    with kube.api.as_user(token) as reader:
        assert reader.get(f"{NODES}/{kube.node}")["metadata"]["name"] == kube.node
        with pytest.raises(ApiError) as raised:
            reader.get(NODES)
    assert raised.value.status == 403


def test_an_expired_token_is_refused(kube: Kube, apiserver: ApiServer) -> None:
    kube.create_service_account("reader")
    token = kube.request_token("reader")
    key, now = apiserver.folder / "sa.key", int(time.time())
    again = resign(token, key, exp=now + 300)
    expired = resign(token, key, exp=now - 120, iat=now - 1000, nbf=now - 1000)
    assert [refusal(kube.api, signed_token) for signed_token in (again, expired)] == [403, 401]


def refusal(api: Api, token: str) -> int:
    with api.as_user(token) as user, pytest.raises(ApiError) as raised:
        user.get(NODES)
    return raised.value.status


# Server faults


def test_compaction_expires_older_versions(bare_apiserver: ApiServer, bare_kube: Kube) -> None:
    server, kube = bare_apiserver, bare_kube
    version = server.admin.get("/api/v1/pods")["metadata"]["resourceVersion"]
    for name in ("a", "b", "c"):
        kube.create_pod(name)
    first = server.admin.get("/api/v1/pods", limit=1)
    kube.remove_pod("a")
    server.compact()
    time.sleep(0.1)
    (event,) = server.admin.watch("/api/v1/pods", timeout_s=2, resourceVersion=version)
    assert (event["type"], event["object"]["code"]) == ("ERROR", 410)
    with pytest.raises(ApiError) as raised:
        server.admin.get("/api/v1/pods", limit=1, **{"continue": first["metadata"]["continue"]})
    assert raised.value.status == 410


# The fault proxy


@pytest.mark.parametrize("http", [True, False])
def test_proxy_forwards_to_the_server(
    kube: Kube, apiserver: ApiServer, make_proxy: MakeProxy, *, http: bool
) -> None:
    proxy = make_proxy(apiserver, http=http)
    kube.create_pod("web")
    with Api(proxy.url, proxy.ca_file, apiserver.access.token) as api:
        (pod,) = api.get(pods_path(kube.namespace))["items"]
        assert pod["metadata"]["name"] == "web"
        events = api.watch(pods_path(kube.namespace), timeout_s=60)
        assert next(events)["object"]["metadata"]["name"] == "web"
        kube.create_pod("late", phase=None)
        assert next(events)["object"]["metadata"]["name"] == "late"
        events.close()  # type: ignore[attr-defined] # it is a generator


def test_proxy_injects_responses(kube: Kube, apiserver: ApiServer, make_proxy: MakeProxy) -> None:
    proxy = make_proxy(apiserver)
    proxy.answer(status(503), path="/pods", times=1)
    with Api(proxy.url, proxy.ca_file, apiserver.access.token) as api:
        assert api.get(f"{NODES}/{kube.node}")["kind"] == "Node"
        with pytest.raises(ApiError) as raised:
            api.get(pods_path(kube.namespace))
        assert raised.value.status == 503
        assert api.get(pods_path(kube.namespace))["kind"] == "PodList"
    assert [request.status for request in proxy.requests] == [200, 503, 200]


def test_killed_playground_server_leaves_no_folder(apiserver_programs: Programs) -> None:
    command = [sys.executable, "-m", "testbed.apiserver", "serve"]
    serving = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    assert serving.stdout is not None
    kubeconfig = Path(serving.stdout.readline().strip().partition("=")[2])
    assert kubeconfig.is_file()
    serving.kill()
    serving.communicate()
    sweep_folders()
    assert not kubeconfig.parent.exists()
