"""Validation at submission, through a real API server."""

from __future__ import annotations

import json

import pytest

from netqos.koordinator.annotations import parse_annotations
from testbed.apiserver.kube import pods_path
from testbed.cluster.declared import start_with_mpi_jobs
from testbed.cluster.objects import deployment, deployments_path, pod, template
from testbed.cluster.plane import PROJECTS, QUOTAS
from testbed.waiting import wait_until
from tests.cluster.admission.calls import EGRESS, HEAVY, LEVEL, RULES, annotated, refusal_if_any


def workloads(**fields):
    """Return the collection and a body for each built-in kind with a template."""
    running = template(labels={"app": "web"}, **fields)
    batch = {"template": template(restartPolicy="Never", **fields)}
    selected = {"selector": {"matchLabels": {"app": "web"}}, "template": running}
    specs = {
        **{
            f"/apis/apps/v1/namespaces/{{}}/{kind}s": selected
            for kind in ("deployment", "replicaset", "daemonset")
        },
        "/apis/apps/v1/namespaces/{}/statefulsets": {**selected, "serviceName": "web"},
        "/api/v1/namespaces/{}/replicationcontrollers": {"template": running},
        "/apis/batch/v1/namespaces/{}/jobs": batch,
        "/apis/batch/v1/namespaces/{}/cronjobs": {"schedule": "0 0 * * *", "jobTemplate": {"spec": batch}},
    }
    return [(path, {"metadata": {"name": "web"}, "spec": spec}) for path, spec in specs.items()]


@pytest.mark.parametrize(
    "annotations", [{EGRESS: "10 megs"}, {LEVEL: "l9"}, {RULES: '{"egress": [{"matchs": 1}]}'}], ids=str
)
def test_every_kind_is_refused_with_the_agents_explanation(controllers, objects, annotations):
    namespace = objects.namespace()
    finding = parse_annotations(annotations, {}, subject="").findings[0]
    bodies = [(pods_path("{}"), pod("web", annotations=annotations)), *workloads(annotations=annotations)]
    for path, body in bodies:
        message = refusal_if_any(objects.api.create, path.format(namespace), body)
        assert finding.message in message, path
        assert finding.hint in message, path


def test_valid_workloads_pass_and_their_levels_are_judged(controllers, objects, join):
    namespace = join()
    for path, body in workloads(egress="10M"):
        objects.api.create(path.format(namespace), body, dryRun="All")
    for path, body in workloads(annotations={LEVEL: "l0"}):
        assert "spec.template: annotation" in refusal_if_any(
            objects.api.create, path.format(namespace), body
        ), path


def test_kubectl_shows_a_near_miss_as_a_warning(controllers, objects, plane):
    body = deployment("web", 1, annotations={"koordinator.sh/egress-bandwith": "10M"})
    done = plane.kubectl("apply", "-n", objects.namespace(), "-f", "-", stdin=json.dumps(body))
    assert "Warning: spec.template:" in done.stderr
    assert f"did you mean the annotation {EGRESS}?" in done.stderr


def test_an_edit_of_a_template_is_judged(controllers, objects):
    namespace = objects.namespace()
    objects.api.create(deployments_path(namespace), deployment("web", 1, egress="10M"))
    edit = {"spec": {"template": annotated({EGRESS: "fast"})}}
    assert "fast" in refusal_if_any(objects.api.patch, deployments_path(namespace, "web"), edit)


def test_an_exempt_namespace_is_not_judged(controllers, objects):
    created = objects.api.create(
        pods_path("kube-system"), pod("web", egress="fast", ingress="1G"), dryRun="All"
    )
    assert HEAVY not in created["metadata"].get("labels", {})


def test_own_kinds_are_judged_by_the_agents_rules(controllers, objects):
    def policy(node_slo):
        return refusal_if_any(objects.policy, objects.unique("policy"), {"pool": "none"}, nodeSLO=node_slo)

    def best_effort(**amounts):
        return {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, **amounts}}}}

    assert "spec.nodeSLO.resourceQOSStrategy.beClass.networkQOS.egressLimit" in policy(
        best_effort(egressLimit=150)
    )
    assert "over its ceiling" in policy(best_effort(egressRequest=60, egressLimit=50))
    assert "systemStrategy" in policy({"systemStrategie": {"totalNetworkBandwidth": "10G"}})
    assert policy(best_effort(egressLimit=50)) == ""
    assert "spec.hard" in refusal_if_any(objects.quota, objects.unique("quota"), {"egress": "5"})
    assert "spec.capacity.egress" in refusal_if_any(
        objects.domain, objects.unique("rack"), {}, capacity={"egress": "5"}
    )
    assert "spec.defaults.egress" in refusal_if_any(
        objects.project, objects.unique("shop"), defaults={"egress": "5"}
    )


@pytest.mark.parametrize("field", ["quotas", "groups"])
def test_a_bound_quota_cannot_be_deleted(controllers, objects, field):
    quota, project = objects.unique("quota"), objects.unique("shop")
    objects.quota(quota, {"egress": "1G"})
    objects.project(project, **{field: [quota]})
    assert f"NetworkProject {project}" in refusal_if_any(objects.api.delete, f"{QUOTAS}/{quota}")
    assert project in refusal_if_any(objects.api.delete, QUOTAS, fieldSelector=f"metadata.name={quota}")
    objects.api.delete(f"{PROJECTS}/{project}")
    assert refusal_if_any(objects.api.delete, f"{QUOTAS}/{quota}") == ""


def test_deleting_a_project_warns_about_its_namespaces(controllers, objects, plane):
    used, unused = objects.unique("shop"), objects.unique("shop")
    for name in (used, unused):
        objects.project(name)
    warning = f"Warning: namespace {objects.namespace(used)} still belongs to NetworkProject {used}"
    wait_until(lambda: warning in plane.kubectl("delete", "nproj", used, "--dry-run=server").stderr)
    assert plane.kubectl("delete", "nproj", unused).stderr == ""


def test_warn_mode_and_a_declared_kind(own_controllers, objects, join, tmp_path):
    plane = objects.plane
    api_version = start_with_mpi_jobs(own_controllers, objects, tmp_path, "--mode=warn")
    namespace = join(defaults={"egress": "500M"})

    def submit(body):
        return plane.kubectl("create", "-n", namespace, "-f", "-", stdin=json.dumps(body)).stderr

    job = {"apiVersion": api_version, "kind": "MPIJob", "metadata": {"name": "train"}}
    job["spec"] = {
        "launcher": template(egress="fast"),
        "worker": template(annotations={LEVEL: "l0"}),
        "workers": 2,
    }
    warnings = submit(job)
    assert "would be refused: spec.launcher: annotation " + EGRESS in warnings
    assert "would be refused: spec.worker: annotation " + LEVEL in warnings
    assert "would be refused" in submit(pod("web", annotations={LEVEL: "l0"}))
    created = objects.api.get(pods_path(namespace, "web"))
    assert created["metadata"]["annotations"][EGRESS] == "500M"
    assert "affinity" not in created["spec"]


def test_a_refused_template_names_its_empty_pod_level_resources(controllers, plane, join):
    container = {"name": "main", "image": "none", "resources": {"requests": {"cpu": "1"}}}
    body = json.dumps(deployment("web", 1, resources={}, containers=[container]))
    answer = plane.kubectl("create", "-n", join(levels=["l1"]), "-f", "-", stdin=body, check=False).stderr
    assert "does not grant" in answer
    assert "spec.template.spec.resources is empty" in answer
