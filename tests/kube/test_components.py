"""Optional components render the same with kustomize and Helm, and a real API server accepts them."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from netqos.kube.node_keys import STATUS_KEY
from testbed.apiserver.client import Api, ApiError, Document
from testbed.apiserver.kube import CORE, NODES, Kube
from testbed.manifests import DAEMONSET, by_name, helm, kustomize, with_component
from testbed.waiting import DEADLINE_S

OWN_NODE = DAEMONSET / "components" / "publish-status" / "own-node.yaml"


def container_of(objects: dict[tuple[str, str], Document]) -> Document:
    """Return the daemon's container, with its environment indexed by name."""
    (container,) = objects["DaemonSet", "netqos"]["spec"]["template"]["spec"]["containers"]
    return {**container, "env": {variable["name"]: variable for variable in container["env"]}}


@pytest.mark.parametrize(
    ("component", "values"),
    [
        ("remote-metrics", {"metricsLocal": False}),
        ("kubelet", {"config": {"kubernetes": {"kubelet": "auto"}}}),
        ("publish-status", {"config": {"kubernetes": {"publishStatus": True}}}),
        ("no-bpf", {"bpf": False}),
        ("no-ebpf", {"ebpf": False}),
        ("memlock", {"memlock": True}),
        ("realtime", {"realtime": True}),
    ],
)
def test_component_matches_the_chart_value(  # noqa: PLR0917 - fixtures and one case
    renderer: Path, kube: Kube, tmp_path: Path, component: str, values: dict[str, Any]
) -> None:
    made = by_name(with_component(renderer, "plain", component, tmp_path))
    chart = by_name(helm(renderer, "netqos-system", values))
    assert made["ClusterRole", "netqos"] == chart["ClusterRole", "netqos"]
    assert container_of(made) == container_of(chart)
    assert made != by_name(kustomize(renderer, "plain"))
    for kind in ("ClusterRole", "DaemonSet"):
        manifest = made[kind, "netqos"]
        manifest["metadata"].pop("namespace", None)
        manifest = (
            {**manifest, "metadata": {**manifest["metadata"], "namespace": kube.namespace}}
            if kind == "DaemonSet"
            else manifest
        )
        kube.api.apply(kube.api.path_of(manifest), manifest, dryRun="All", fieldValidation="Strict")


@pytest.mark.parametrize(
    ("values", "is_local"),
    [
        ({}, "true"),
        ({"metricsLocal": True}, "true"),
        ({"metricsLocal": False}, "false"),
        ({"monitoring": {"podMonitor": True}}, "false"),
        ({"monitoring": {"rules": True}}, "false"),
        ({"monitoring": {"dashboard": True}}, "false"),
        ({"monitoring": {"dashboard": True}, "metricsLocal": True}, "true"),
    ],
)
def test_metrics_are_local_until_the_user_monitors_and_the_port_stays_on_the_node(renderer, values, is_local):
    container = container_of(by_name(helm(renderer, "ns", values)))
    assert container["env"]["NETQOS_METRICS_LOCAL"]["value"] == is_local
    assert container["env"]["NETQOS_METRICS_LISTEN"]["value"] == "[$(POD_IP)]:9469"


@pytest.fixture
def policy(kube: Kube, renderer: Path) -> Iterator[None]:
    """Install the chart's copy of the policy."""
    chart = helm(renderer, "netqos-system", {"config": {"kubernetes": {"publishStatus": True}}})
    made = [manifest for manifest in chart if manifest["kind"].startswith("ValidatingAdmissionPolicy")]
    assert made[0]["spec"] == next(yaml.safe_load_all(OWN_NODE.read_text(encoding="utf-8")))["spec"]
    for manifest in made:
        kube.api.apply(kube.api.path_of(manifest), manifest, fieldValidation="Strict")
    yield
    for manifest in reversed(made):
        kube.api.delete(kube.api.path_of(manifest))


def test_admission_policy_limits_the_daemon_to_its_own_nodes_annotation(kube: Kube, policy: None) -> None:
    rules = [{"apiGroups": [""], "resources": ["nodes", "nodes/status"], "verbs": ["patch"]}]
    kube.create_service_account("netqos", rules=rules)
    other = kube.create_node(f"{kube.node}-other")["metadata"]["name"]
    pod = kube.create_pod("netqos", spec={"serviceAccountName": "netqos"})["metadata"]
    bound = {"kind": "Pod", "apiVersion": "v1", "name": pod["name"], "uid": pod["uid"]}
    path = f"{CORE}/namespaces/{kube.namespace}/serviceaccounts/netqos/token"
    answer = kube.api.create(path, {"spec": {"expirationSeconds": 3600, "boundObjectRef": bound}})
    status_patch = {"metadata": {"annotations": {STATUS_KEY: "{}"}}}
    with kube.api.as_user(answer["status"]["token"]) as daemon:
        eventually_refused(daemon, other, status_patch)
        patch(daemon, kube.node, status_patch)
        for body in (
            {"metadata": {"annotations": {"a/b": "c"}}},
            {"metadata": {"labels": {"a": "b"}}},
            {
                "metadata": {
                    "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "1"}]
                }
            },
            {"metadata": {"finalizers": ["a/b"]}},
            {"spec": {"unschedulable": True}},
        ):
            with pytest.raises(ApiError) as error:
                patch(daemon, kube.node, body)
            assert (error.value.status, "the annotation" in str(error.value)) == (422, True), body
    with kube.api.as_user(kube.request_token("netqos")) as unbound_client, pytest.raises(ApiError):
        patch(unbound_client, kube.node, status_patch)
    kube.annotate_node({"a/b": "c"}, node=other)


def patch(api: Api, node: str, body: Document) -> None:
    api.patch(f"{NODES}/{node}", body)


def eventually_refused(api: Api, node: str, body: Document) -> None:
    """Retry until the patch is rejected, because a new admission policy takes a moment to apply."""
    end_s, error = time.monotonic() + DEADLINE_S, ""
    while not error:
        try:
            patch(api, node, body)
        except ApiError as problem:
            error = str(problem)
        assert time.monotonic() < end_s, "another Node was written"
        time.sleep(0.2)
    assert "the Node on which it runs" in error


@pytest.mark.parametrize(
    ("values", "expected"),
    [({}, ["/var/lib/cni/results"]), ({"cniResults": "/var/cni"}, ["/var/cni"]), ({"cniResults": ""}, [])],
)
def test_the_cni_results_are_mounted_read_only_where_the_daemon_reads_them(renderer, values, expected):
    (daemonset,) = (
        manifest for manifest in helm(renderer, "netqos-system", values) if manifest["kind"] == "DaemonSet"
    )
    pod = daemonset["spec"]["template"]["spec"]
    mounts = [mount for mount in pod["containers"][0]["volumeMounts"] if mount["name"] == "cni-results"]
    assert [
        volume["hostPath"]["path"] for volume in pod["volumes"] if volume["name"] == "cni-results"
    ] == expected
    assert mounts == [{"name": "cni-results", "mountPath": "/var/lib/cni/results", "readOnly": True}] * len(
        expected
    )
