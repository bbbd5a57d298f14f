"""A quota charges only what can run here, and only once."""

import re
from pathlib import Path

import pytest

from testbed.apiserver.client import ApiError
from testbed.cluster.objects import deployment, deployments_path, pod, template
from testbed.cluster.observing import events
from testbed.cluster.quotas import becomes, refusal, settled, tenant
from testbed.waiting import wait_until

pytestmark = pytest.mark.usefixtures("controllers")


def job(name, **spec):
    spec["template"] = template(egress="100M", restartPolicy="Never")
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def jobs_path(team):
    return f"/apis/batch/v1/namespaces/{team.namespace}/jobs"


@pytest.mark.parametrize("hard", ["700M", "10G"])
def test_creating_an_existing_object_gets_409_and_reserves_nothing(objects, hard):
    team, api = tenant(objects, {"egress": hard}), objects.api
    finished = (team.pods, pod("done", egress="400M"))
    api.create(*finished)
    api.patch(f"{team.pods}/done/status", {"status": {"phase": "Succeeded"}})
    team.wait_charged("0")
    running = [
        (deployments_path(team.namespace), deployment("web", 4, egress="100M")),
        (team.pods, pod("solo", egress="200M")),
    ]
    for creation in running:
        api.create(*creation)
    team.wait_charged("700M")
    for creation in (*running, finished):
        with pytest.raises(ApiError) as raised:
            api.create(*creation)
        assert (raised.value.status, raised.value.body["reason"]) == (409, "AlreadyExists")
        assert settled(api, team.ledger) == "700M"
    api.delete(f"{team.pods}/done")
    api.delete(f"{team.pods}/solo")
    team.wait_charged("500M")
    api.create(team.pods, pod("done", egress="200M"))


@pytest.mark.parametrize(
    "spec", [{"completions": 10}, {"completions": 10, "completionMode": "Indexed"}, {}], ids=str
)
def test_a_job_is_charged_for_the_pods_that_remain(objects, plane, spec):
    team, api = tenant(objects, {"egress": "1G"}), objects.api
    plane.start_manager("job")
    api.create(jobs_path(team), job("batch", parallelism=10, **spec))
    becomes(lambda: len(objects.pods(team.namespace)), 10)
    last, *others = (listed_pod["metadata"]["name"] for listed_pod in objects.pods(team.namespace))
    for name in others:
        api.patch(f"{team.pods}/{name}/status", {"status": {"phase": "Succeeded"}})
    team.wait_charged("100M")
    api.create(team.pods, pod("other", egress="900M"))
    if spec:  # The replacement of the last pod is still covered.
        api.patch(f"{team.pods}/{last}/status", {"status": {"phase": "Failed"}})
        becomes(lambda: len(objects.pods(team.namespace)), 12)


def test_a_job_that_multikueue_manages_is_charged_where_it_runs(objects):
    team, api = tenant(objects, {"egress": "500M"}), objects.api
    assert "no room" in refusal(
        api.create, jobs_path(team), job("a", parallelism=9, managedBy="example.org/own")
    )
    sent = api.create(jobs_path(team), job("b", parallelism=9, managedBy="kueue.x-k8s.io/multikueue"))
    team.wait_charged("0")
    child = pod("child", egress="600M")
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "b", "uid": sent["metadata"]["uid"]}
    child["metadata"]["ownerReferences"] = [{**owner, "controller": True}]
    assert "no room" in refusal(api.create, team.pods, child)


def test_an_autoscaler_that_would_keep_its_workload_at_0_gets_a_warning(objects, plane):
    team = tenant(objects, {"egress": "1G"})
    objects.api.create(deployments_path(team.namespace), deployment("worker", 0, egress="100M"))

    def warning(maximum):
        target = "{apiVersion: apps/v1, kind: Deployment, name: worker}"
        hpa = f"""{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: keda}},
            spec: {{maxReplicas: {maximum}, scaleTargetRef: {target}}}}}"""
        return plane.kubectl("apply", "-n", team.namespace, "-f", "-", stdin=hpa).stderr

    assert warning(8) == ""
    assert re.search(r"Warning: Deployment worker could not start.*asked 12.5G.*maxReplicas", warning(100))
    wait_until(lambda: events(objects.api, "NoRoomToStart", team.namespace))
    scale = f"{deployments_path(team.namespace, 'worker')}/scale"
    assert "asked 12.5G" in refusal(objects.api.patch, scale, {"spec": {"replicas": 1}})


def test_a_restore_succeeds_in_the_order_that_the_manual_gives(objects):
    manual = (Path(__file__).parents[3] / "docs/cluster/quotas.md").read_text()
    order = re.search(r"restore-resource-priorities.*put `([a-z,]+)`", manual)[1].split(",")
    name = objects.unique("restored")
    workload = (deployments_path(objects.namespace(name)), deployment("web", 4, egress="100M"))
    assert "does not exist" in refusal(objects.api.create, *workload)
    restore = {
        "networkprojects": lambda: objects.project(name, quotas=[name]),
        "networkquotas": lambda: objects.quota(name, {"egress": "500M"}),
    }
    for resource in order:
        restore[resource]()
    objects.api.create(*workload)
    assert "no room" in refusal(objects.api.create, workload[0], deployment("more", 1, egress="1M"))
