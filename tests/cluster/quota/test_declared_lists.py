"""The manual's JobSet, Volcano Job and RayCluster are judged whole. The objects follow those projects' API types."""

import re
from functools import partial
from pathlib import Path

import pytest
import yaml

from netqos.cluster.manifests.installation import CustomResource
from testbed.cluster.objects import pod, template
from testbed.cluster.observing import metric
from testbed.cluster.plane import PROJECTS
from testbed.cluster.quotas import attempt, refusal, tenant
from testbed.permissions import L0_FOR_ALL
from testbed.waiting import wait_until
from tests.cluster.admission.calls import LEVEL

MANUAL = Path(__file__).parents[3] / "docs/cluster/README.md"
SMALL = template(egress="100M", restartPolicy="Never")


def job_set(workers, worker):
    def jobs(name, replicas, pods, pod_template):
        spec = {"parallelism": pods, "completions": pods, "template": pod_template}
        return {"name": name, "replicas": replicas, "template": {"spec": spec}}

    return {"replicatedJobs": [jobs("driver", 1, 1, SMALL), jobs("workers", workers // 2, 2, worker)]}


def volcano_job(workers, worker):
    tasks = [
        {"name": "master", "replicas": 1, "template": SMALL},
        {"name": "worker", "replicas": workers, "template": worker},
    ]
    return {"minAvailable": workers + 1, "tasks": tasks}


def ray_cluster(workers, worker):
    groups = [
        {"groupName": "idle", "replicas": 0, "numOfHosts": 1, "template": SMALL},
        {"groupName": "tpu", "replicas": workers // 2, "numOfHosts": 2, "template": worker},
    ]
    return {"headGroupSpec": {"template": SMALL}, "workerGroupSpecs": groups}


COMPLETED = {"status": {"conditions": [{"type": "Completed", "status": "True"}]}}
KINDS = [
    ("jobset.x-k8s.io/v1alpha2", "JobSet", job_set, "replicatedJobs[1].template.spec", COMPLETED),
    (
        "batch.volcano.sh/v1alpha1",
        "Job",
        volcano_job,
        "tasks[1]",
        {"status": {"state": {"phase": "Completed"}}},
    ),
    ("ray.io/v1", "RayCluster", ray_cluster, "workerGroupSpecs[1]", {"spec": {"suspend": True}}),
]


@pytest.mark.timeout(300)
def test_a_gang_is_admitted_or_refused_whole(own_controllers, objects, plane, tmp_path):
    example = re.search(r"```yaml\n(controller:.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    (config := tmp_path / "netqos.yaml").write_text(
        example + yaml.safe_dump({"policy": {"namespaces": L0_FOR_ALL}})
    )
    names = [kind["resource"].split(".", 2) for kind in yaml.safe_load(example)["controller"]["customKinds"]]
    for api_version, kind, *_ in KINDS:
        objects.custom_kind(
            api_version, kind
        )  # without a status subresource, so a tenant can write the status
    (replica,) = own_controllers.start(
        f"--config={config}",
        "--trusted-controllers=system:serviceaccount:default:user-*",
        replicas=1,
        custom_resources=[CustomResource(group=group, plural=plural) for plural, _, group in names],
    ).replicas
    for resource in ("jobs", "jobs.batch.volcano.sh"):
        assert metric(replica, "watch_healthy", resource=resource) == 1
    operator = objects.user("cluster-admin")
    for kind in KINDS:
        check_gang(objects, operator, kind)


def check_gang(objects, operator, case):
    api_version, kind, build, where, stop = case
    team, api = tenant(objects, {"egress": "500M"}), objects.api
    path = f"/apis/{api_version}/namespaces/{team.namespace}/{kind.lower()}s"

    def gang(workers, worker=SMALL):
        head = {"apiVersion": api_version, "kind": kind, "metadata": {"name": "gang"}}
        return {**head, "spec": build(workers, worker)}

    l0 = template(egress="1M", annotations={"koordinator.sh/net-qos-class": "l0"})
    assert f"spec.{where}.template: annotation" in refusal(api.create, path, gang(2, l0))
    assert "asked 700M" in refusal(api.create, path, gang(6))
    applied = objects.plane.kubectl("create", "-n", team.namespace, "-f", "-", stdin=yaml.safe_dump(gang(4)))
    assert applied.stderr == ""
    team.wait_charged("500M")
    owner = {"apiVersion": api_version, "kind": kind, "name": "gang", "controller": True}
    owner["uid"] = api.get(f"{path}/gang")["metadata"]["uid"]
    for number in range(5):
        member = pod(f"member-{number}", egress="100M")
        member["metadata"]["ownerReferences"] = [owner]
        operator.create(team.pods, member)
    assert "asked 200M" in refusal(api.patch, f"{path}/gang", {"spec": build(6, SMALL)})

    api.delete_collection(team.pods)
    api.patch(f"{path}/gang", stop)
    team.wait_charged("0")
    api.create(team.pods, pod("other", egress="100M"))
    resume = {"status": None, "spec": {"suspend": None}}
    assert "no room" in refusal(api.patch, f"{path}/gang", resume)


def declare(controllers, tmp_path, kind):
    """Start a controller with one entry of `customKinds`."""
    config = tmp_path / "netqos.yaml"
    config.write_text(yaml.safe_dump({"controller": {"customKinds": [kind]}}))
    plural, _, group = kind["resource"].split(".", 2)
    resources = [CustomResource(group=group, plural=plural)]
    controllers.start(f"--config={config}", replicas=1, custom_resources=resources)


def example_under(heading):
    section = MANUAL.read_text().partition(f"# {heading}\n")[2]
    return yaml.safe_load(re.search(r"```yaml\n(.*?)```", section, re.DOTALL)[1])


@pytest.mark.timeout(240)
def test_an_autoscaled_ray_cluster_is_charged_for_its_most_workers(own_controllers, objects, tmp_path):
    objects.custom_kind("ray.io/v1", "RayCluster")
    (kind,) = example_under("Autoscaled Ray clusters")
    declare(own_controllers, tmp_path, kind)
    api = objects.api
    team = tenant(objects, {"egress": "600M"})
    path = f"/apis/ray.io/v1/namespaces/{team.namespace}/rayclusters"

    def ray(*, replicas, most, hosts=1):
        group = {"replicas": replicas, "maxReplicas": most, "numOfHosts": hosts, "template": SMALL}
        spec = {"headGroupSpec": {"template": SMALL}, "workerGroupSpecs": [group]}
        return {"apiVersion": "ray.io/v1", "kind": "RayCluster", "metadata": {"name": "ray"}, "spec": spec}

    assert "asked 1.1G" in refusal(api.create, path, ray(replicas=0, most=10))
    assert "asked 700M" in refusal(api.create, path, ray(replicas=0, most=3, hosts=2))
    default_of_the_crd = 2**31 - 1
    assert "no room" in refusal(api.create, path, ray(replicas=0, most=default_of_the_crd))

    api.create(path, ray(replicas=0, most=5))
    team.wait_charged("600M")
    api.patch(f"{path}/ray", ray(replicas=5, most=5))
    assert "asked 100M" in refusal(api.patch, f"{path}/ray", ray(replicas=5, most=6))


@pytest.mark.timeout(240)
def test_a_job_set_keeps_the_room_of_finished_workers_for_a_restart(own_controllers, objects, tmp_path):
    api_version = "jobset.x-k8s.io/v1alpha2"
    objects.custom_kind(api_version, "JobSet")
    kinds = example_under("Custom kinds")["controller"]["customKinds"]
    (kind,) = (kind for kind in kinds if kind["resource"].startswith("jobsets."))
    declare(own_controllers, tmp_path, kind)
    api = objects.api
    team = tenant(objects, {"egress": "600M"})
    path = f"/apis/{api_version}/namespaces/{team.namespace}/jobsets"
    head = {"apiVersion": api_version, "kind": "JobSet", "metadata": {"name": "train"}}
    status = {"replicatedJobsStatus": [{"name": "driver", "active": 1}, {"name": "workers", "succeeded": 2}]}
    api.create(path, {**head, "spec": job_set(4, SMALL), "status": status})
    team.wait_charged("500M")
    api.patch(f"{path}/train", COMPLETED)
    team.wait_charged("0")


@pytest.mark.timeout(240)
def test_groups_are_scaled_whole_and_can_leave_their_list(own_controllers, objects, tmp_path):
    group = f"{objects.unique('groups')}.example.org"
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    objects.custom_kind(f"{group}/v1", "Fleet", subresources={"scale": scale})
    parts = [
        {"replicas": "spec.replicas", "podsPerReplica": "spec.size", "template": "spec.template"},
        {"template": "spec.extras[*]"},
    ]
    declare(own_controllers, tmp_path, {"resource": f"fleets.v1.{group}", "parts": parts})
    team, api = tenant(objects, {"egress": "1G"}), objects.api
    fleets = f"/apis/{group}/v1/namespaces/{team.namespace}/fleets"
    target = {"apiVersion": f"{group}/v1", "kind": "Fleet"}
    extras = [template(egress="50M", annotations={LEVEL: level}) for level in ("l1", "l2")]
    spec = {"replicas": 1, "size": 4, "template": SMALL, "extras": extras}
    api.create(fleets, {**target, "metadata": {"name": "a"}, "spec": spec})
    team.wait_charged("500M")

    assert "asked 800M" in refusal(api.patch, f"{fleets}/a/scale", {"spec": {"replicas": 3}})
    hpas = f"/apis/autoscaling/v2/namespaces/{team.namespace}/horizontalpodautoscalers"
    hpa = {"metadata": {"name": "a"}, "spec": {"maxReplicas": 3, "scaleTargetRef": {**target, "name": "a"}}}
    assert "asked 800M" in refusal(api.create, hpas, hpa)

    api.patch(f"{PROJECTS}/{team.project}", {"spec": {"grants": {"levels": ["l1"]}}})
    probe = partial(api.create, team.pods, pod("probe", egress="1M", annotations={LEVEL: "l2"}), dryRun="All")
    wait_until(lambda: "does not grant" in attempt(probe))
    api.patch(f"{fleets}/a", {"spec": {"extras": extras[1:]}})
    team.wait_charged("450M")
