"""A project's defaults and grants, through a real API server."""

from __future__ import annotations

from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import deployment, deployments_path, pod
from testbed.cluster.plane import PROJECTS
from testbed.waiting import wait_until
from tests.cluster.admission.calls import (
    CLASS,
    EGRESS,
    INGRESS,
    LEVEL,
    PROJECT,
    PROTECTED,
    annotated,
    refusal_if_any,
    rule,
    toleration,
)

DENIED = "does not grant"
BURSTABLE = [{"name": "main", "image": "none", "resources": {"requests": {"cpu": "1"}}}]


def everywhere(check):
    """Wait until a check holds several times in a row, so that both replicas have probably seen a change."""
    wait_until(lambda: all(check() for _ in range(5)))


def test_defaults_fill_only_what_the_pod_leaves_open(controllers, objects, join):
    defaults = {"level": "l2", "egress": "50M", "ingress": "20M", "tolerations": ["fast"]}
    path = pods_path(join(tolerations=["fast"], defaults=defaults))
    plain = objects.api.create(path, pod("plain"))
    assert plain["metadata"]["annotations"] == {LEVEL: "l2", EGRESS: "50M", INGRESS: "20M"}
    assert toleration("fast") in plain["spec"]["tolerations"]
    limit = {"kubernetes.io/egress-bandwidth": "5M"}
    own = objects.api.create(path, pod("own", annotations=limit, labels={CLASS: "LS"}))
    assert own["metadata"]["annotations"] == {**limit, INGRESS: "20M"}


def test_no_road_leads_to_an_ungranted_level_at_creation(controllers, join, tenant):
    roads = [{"annotations": {LEVEL: "l0"}}, {"labels": {CLASS: "SYSTEM"}}, {"annotations": rule("l0")}]
    closed, opened = pods_path(join()), pods_path(join(levels=["l0", "l1", "l2"]))
    for road in (*roads, {"hostNetwork": True}):
        assert "level l0, which NetworkProject" in refusal_if_any(
            tenant.create, closed, pod("web", **road)
        ), road
        assert refusal_if_any(tenant.create, opened, pod("web", **road), dryRun="All") == "", road


def test_no_later_write_leads_to_an_ungranted_level(controllers, join, tenant):
    namespace = join(levels=["l2"], defaults={"level": "l2"})
    tenant.create(pods_path(namespace), pod("web", containers=BURSTABLE))
    path = pods_path(namespace, "web")
    edits = [
        annotated({LEVEL: "l0"}),
        annotated(rule("l1")),
        {"metadata": {"annotations": {LEVEL: None}, "labels": {CLASS: "SYSTEM"}}},
    ]
    for edit in edits:
        assert DENIED in refusal_if_any(tenant.patch, path, edit), edit
        assert DENIED in refusal_if_any(tenant.patch, f"{path}/status", edit), edit
        for subresource in ("resize", "ephemeralcontainers"):  # the API server discards their metadata
            refusal_if_any(tenant.patch, f"{path}/{subresource}", edit)
    assert tenant.patch(path, annotated({LEVEL: None}))["metadata"]["annotations"][LEVEL] == "l2"
    assert DENIED in refusal_if_any(tenant.patch, f"{path}/status", annotated({LEVEL: None}))
    tenant.patch(f"{path}/status", {"status": {"phase": "Succeeded"}})
    assert DENIED in refusal_if_any(tenant.patch, path, edits[0])
    binding = {"metadata": {"name": "web", "annotations": {LEVEL: "l0"}}, "target": {"name": "any"}}
    assert LEVEL in refusal_if_any(tenant.create, f"{path}/binding", binding)
    assert LEVEL in refusal_if_any(tenant.create, f"/api/v1/namespaces/{namespace}/bindings", binding)
    stored = tenant.get(path)["metadata"]
    assert (stored["annotations"], stored.get("labels")) == ({LEVEL: "l2"}, None)


def test_the_kubernetes_qos_class_is_no_road(controllers, join, tenant):
    namespace = join(levels=["l2"])
    assert "a Burstable pod" in refusal_if_any(
        tenant.create, pods_path(namespace), pod("web", containers=BURSTABLE)
    )
    # The API server keeps a submitted class, and the agent reads it.
    declared = {**pod("web"), "status": {"qosClass": "Guaranteed"}}
    assert "a Guaranteed pod" in refusal_if_any(tenant.create, pods_path(namespace), declared)
    tenant.create(pods_path(namespace), pod("web"))
    path = pods_path(namespace, "web")
    assert refusal_if_any(tenant.patch, f"{path}/resize", {"spec": {"containers": BURSTABLE}})
    refusal_if_any(tenant.patch, f"{path}/status", {"status": {"qosClass": "Guaranteed"}})
    assert tenant.get(path)["status"]["qosClass"] == "BestEffort"


def test_a_namespace_cannot_leave_its_project(controllers, objects, join, tenant):
    namespace, better = join(), objects.unique("better")
    objects.project(better, levels=["l0"])
    for subresource in ("", "/status"):
        for label in (None, better):
            edit = {"metadata": {"labels": {PROJECT: label}}}
            wait_until(
                lambda at=subresource, edit=edit: (
                    "verb grant"
                    in refusal_if_any(tenant.patch, f"/api/v1/namespaces/{namespace}{at}", edit, dryRun="All")
                )
            )


def test_protected_nodes_need_a_grant(controllers, objects, join, tenant):
    node = objects.unique("protected")
    objects.node(node, taints=[{"key": PROTECTED, "value": "gold", "effect": "NoSchedule"}])
    namespace = join(tolerations=["fast"])

    def create(**spec):
        return refusal_if_any(tenant.create, pods_path(namespace), pod("new", **spec), dryRun="All")

    assert create(tolerations=[toleration("fast"), {"key": "gpu", "operator": "Exists"}]) == ""
    assert DENIED in create(tolerations=[toleration("gold")])
    assert DENIED in create(tolerations=[{"operator": "Exists"}])
    everywhere(lambda: DENIED in create(nodeName=node))
    present = tenant.create(pods_path(namespace), pod("web"))["spec"].get("tolerations", [])
    path = pods_path(namespace, "web")
    assert DENIED in refusal_if_any(
        tenant.patch, path, {"spec": {"tolerations": [*present, toleration("gold")]}}
    )
    binding = {"metadata": {"name": "web"}, "target": {"name": node}}
    assert DENIED in refusal_if_any(tenant.create, f"{path}/binding", binding)
    assert tenant.create(pods_path(join(tolerations=["gold"])), pod("web", nodeName=node))


def test_a_withdrawn_grant_blocks_neither_edits_nor_deletion(controllers, objects):
    project = objects.unique("shop")
    objects.project(project, levels=["l0", "l2"])
    namespace, api = objects.namespace(project), objects.api
    body = pod("web", annotations={LEVEL: "l0"})
    body["metadata"]["finalizers"] = ["example.org/keep"]
    api.create(pods_path(namespace), body)
    api.patch(f"{PROJECTS}/{project}", {"spec": {"grants": {"levels": ["l2"]}}})
    other = pod("other", annotations={LEVEL: "l0"})
    everywhere(lambda: refusal_if_any(api.create, pods_path(namespace), other, dryRun="All"))
    path = pods_path(namespace, "web")
    api.patch(path, annotated({EGRESS: "10M"}))

    api.delete(f"{PROJECTS}/{project}")
    everywhere(
        lambda: (
            "does not exist" in refusal_if_any(api.create, pods_path(namespace), pod("other"), dryRun="All")
        )
    )
    assert project in refusal_if_any(api.create, deployments_path(namespace), deployment("web", 1))
    assert project in refusal_if_any(api.patch, path, annotated({EGRESS: "20M"}))
    api.patch(path, annotated({EGRESS: "5M"}))
    api.delete(path)
    api.patch(path, {"metadata": {"finalizers": None}})
    assert objects.pods(namespace) == []


def test_the_default_project_covers_unlabelled_namespaces(controllers, objects):
    path, body = pods_path(objects.namespace()), pod("web", annotations={LEVEL: "l0"})
    assert refusal_if_any(objects.api.create, path, body, dryRun="All") == ""
    objects.project("default")
    everywhere(
        lambda: "NetworkProject default" in refusal_if_any(objects.api.create, path, body, dryRun="All")
    )
    objects.api.delete(f"{PROJECTS}/default")
    everywhere(lambda: not refusal_if_any(objects.api.create, path, body, dryRun="All"))
