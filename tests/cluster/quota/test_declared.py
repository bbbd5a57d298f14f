"""A declared kind is validated, charged and expired like a built-in one, on the real API server."""

from __future__ import annotations

import pytest

from netqos.cluster.model.keys import EXPIRES_ANNOTATION
from testbed.cluster.declared import start_with_mpi_jobs
from testbed.cluster.objects import pod, template
from testbed.cluster.quotas import becomes, refusal, tenant


@pytest.mark.timeout(240)
def test_the_life_of_an_mpi_job(own_controllers, objects, plane, tmp_path):
    trusted = "--trusted-controllers=system:serviceaccount:default:user-*"
    api_version = start_with_mpi_jobs(own_controllers, objects, tmp_path, trusted)
    team = tenant(objects, {"egress": "1G"}, maxLifetime="1h", onExpiry="Delete")
    api, operator = objects.api, objects.user("cluster-admin")
    jobs = f"/apis/{api_version}/namespaces/{team.namespace}/mpijobs"
    train = f"{jobs}/train"

    def job(workers, **worker):
        spec = {"launcher": template(egress="200M"), "worker": template(**worker), "workers": workers}
        return {"apiVersion": api_version, "kind": "MPIJob", "metadata": {"name": "train"}, "spec": spec}

    l0 = {"koordinator.sh/net-qos-class": "l0"}
    assert "spec.worker: annotation" in refusal(api.create, jobs, job(1, egress="fast"))
    assert "does not grant" in refusal(api.create, jobs, job(1, egress="100M", annotations=l0))
    assert "has no egress limit" in refusal(api.create, jobs, job(1))
    assert "asked 1.1G, used 0" in refusal(api.create, jobs, job(9, egress="100M"))
    uid = api.create(jobs, job(4, egress="100M"))["metadata"]["uid"]
    team.wait_charged("600M")
    for path, edit in ((train, {"workers": 9}), (f"{train}/scale", {"replicas": 9})):
        assert "asked 500M, used 600M" in refusal(api.patch, path, {"spec": edit})
    api.patch(f"{train}/scale", {"spec": {"replicas": 8}})
    team.wait_charged("1G")

    # At the full quota, only the trusted operator's pods are covered by the job's charge.
    worker = pod("worker", egress="100M")
    owner = {"apiVersion": api_version, "kind": "MPIJob", "name": "train", "uid": uid, "controller": True}
    worker["metadata"]["ownerReferences"] = [owner]
    assert "has no room" in refusal(api.create, team.pods, worker)
    operator.create(team.pods, worker)
    operator.delete(f"{team.pods}/worker")
    api.patch(train, {"spec": {"runPolicy": {"suspend": True}}})
    team.wait_charged("0")
    api.patch(train, {"spec": {"runPolicy": {"suspend": False}}})
    team.wait_charged("1G")
    api.patch(f"{train}/status", {"status": {"conditions": [{"type": "Succeeded", "status": "True"}]}})
    team.wait_charged("0")

    api.delete(train)
    api.create(jobs, job(1, egress="100M"))
    past = {"metadata": {"annotations": {EXPIRES_ANNOTATION: "2001-01-01T00:00:00Z"}}}
    assert "into the past" in refusal(api.patch, train, past)
    api.patch(team.ledger, {"spec": {"maxLifetime": "1s"}})
    becomes(lambda: plane.find(train), None)
