"""A declared kind that cannot be read, or not in its declared version, stops nothing else and stays charged."""

import contextlib
import signal
import socket

import pytest

from testbed.apiserver.crds import CRDS
from testbed.cluster.declared import start_with_mpi_jobs
from testbed.cluster.objects import pod, template
from testbed.cluster.observing import events, leaders, metric
from testbed.cluster.plane import PROJECTS, QUOTAS
from testbed.cluster.quotas import attempt, becomes, refusal, settled, tenant
from testbed.waiting import wait_until

pytestmark = pytest.mark.timeout(300)


class Training:
    """An MPIJob of 500M, of which one pod of 100M runs. It is declared in v1, and stored in v2."""

    def __init__(self, controllers, objects, folder, replicas):
        trusted = "--trusted-controllers=system:serviceaccount:default:user-*"
        declared = start_with_mpi_jobs(
            controllers, objects, folder, trusted, "--lease-duration=5s", replicas=replicas
        )
        self.api, self.group = objects.api, declared.partition("/")[0]
        self.crd = f"{CRDS}/mpijobs.{self.group}"
        self.team, self.operator = tenant(objects, {"egress": "1G"}), objects.user("cluster-admin")
        self.jobs = f"/apis/{self.group}/v2/namespaces/{self.team.namespace}/mpijobs"
        self.serve(v1=True)
        wait_until(lambda: objects.plane.find(self.jobs))
        self.uid = self.api.create(self.jobs, self.job("train", 4))["metadata"]["uid"]
        self.team.wait_charged("500M")
        self.operator.create(self.team.pods, self.worker("worker-0"))

    def serve(self, *, v1):
        first = self.api.get(self.crd)["spec"]["versions"][0]
        versions = [
            {**first, "served": v1, "storage": False},
            {**first, "name": "v2", "served": True, "storage": True},
        ]
        self.api.patch(self.crd, {"spec": {"versions": versions}})

    @contextlib.contextmanager
    def conversion_down(self):
        with socket.socket() as deaf:
            deaf.bind(("127.0.0.1", 0))
            webhook = {
                "clientConfig": {"url": f"https://127.0.0.1:{deaf.getsockname()[1]}"},
                "conversionReviewVersions": ["v1"],
            }
            self.api.patch(self.crd, {"spec": {"conversion": {"strategy": "Webhook", "webhook": webhook}}})
            try:
                listing = f"/apis/{self.group}/v1/mpijobs"
                wait_until(lambda: attempt(lambda: self.api.get(listing, limit=1)) != "admitted")
                yield
            finally:
                self.api.patch(self.crd, {"spec": {"conversion": {"strategy": "None", "webhook": None}}})

    def job(self, name, workers):
        spec = {"launcher": template(egress="100M"), "worker": template(egress="100M"), "workers": workers}
        return {"apiVersion": f"{self.group}/v2", "kind": "MPIJob", "metadata": {"name": name}, "spec": spec}

    def worker(self, name):
        worker = pod(name, egress="100M")
        owner = {"apiVersion": f"{self.group}/v2", "kind": "MPIJob", "name": "train", "uid": self.uid}
        worker["metadata"]["ownerReferences"] = [{**owner, "controller": True}]
        return worker

    def is_reported(self, reason):
        return any(self.group in message for message in events(self.api, reason))


@pytest.fixture
def training(own_controllers, objects, tmp_path, request):
    return Training(own_controllers, objects, tmp_path, replicas=getattr(request, "param", 1))


def test_a_replica_starts_while_a_conversion_webhook_is_down(training, own_controllers):
    api, team = training.api, training.team
    own_controllers.kill()
    with training.conversion_down():
        own_controllers.revive()
        wait_until(lambda: leaders(own_controllers) and training.is_reported("KindUnreadable"))
        assert metric(own_controllers.replicas[0], "watch_healthy", resource="mpijobs") == 0

        assert "asked 600M, used 500M" in refusal(api.create, team.pods, pod("large", egress="600M"))
        api.create(team.pods, pod("web", egress="300M"))
        team.wait_charged("800M")
        adoption = {"metadata": {"ownerReferences": training.worker("")["metadata"]["ownerReferences"]}}
        for growth in (
            (api.create, training.jobs, training.job("second", 0)),
            (api.patch, f"{training.jobs}/train", {"spec": {"workers": 5}}),
            (api.create, team.pods, training.worker("forged")),
            (api.patch, f"{team.pods}/web", adoption),
            (api.patch, f"{team.pods}/worker-0", {"metadata": {"ownerReferences": None}}),
            (api.patch, f"{training.jobs}/train/scale", {"spec": {"replicas": 5}}),
            (api.patch, f"{PROJECTS}/{team.project}", {"spec": {"defaults": {"ingress": "1G"}}}),
        ):
            assert "exceeded quota while it cannot read mpijobs" in refusal(*growth)
        assert " 409 " in attempt(lambda: api.create(training.jobs, training.job("train", 4)))
        training.operator.create(team.pods, training.worker("worker-1"))
        api.patch(f"{training.jobs}/train", {"spec": {"workers": 3}})
        api.delete(f"{team.pods}/worker-0")
        api.delete(f"{team.pods}/web")
        team.wait_charged("500M")

        # The job's pod has the job's lifetime, which this replica cannot know.
        api.create(team.pods, pod("brief", egress="1M"))
        api.patch(team.ledger, {"spec": {"maxLifetime": "6s", "onExpiry": "Delete"}})
        wait_until(lambda: events(api, "ExpiredDeleted", team.namespace))
        api.patch(team.ledger, {"spec": {"maxLifetime": None}})
        assert [listed_pod["metadata"]["name"] for listed_pod in api.get(team.pods)["items"]] == ["worker-1"]

    team.wait_charged("400M")
    api.create(training.jobs, training.job("second", 0))


@pytest.mark.parametrize("training", [2], indirect=True)
def test_no_replica_admits_growth_that_the_leader_cannot_count(training, own_controllers):
    api, team = training.api, training.team
    other = api.create(training.jobs, training.job("other", 0))["metadata"]
    team.wait_charged("600M")
    leader, follower = own_controllers.replicas
    own_controllers.route_to(follower)
    own_controllers.kill(leader)
    follower.process.send_signal(signal.SIGSTOP)  # It keeps its list of the kind, but not the Lease.
    with training.conversion_down():
        leader.start()
        leader.wait_ready()
        wait_until(lambda: metric(leader, "leader") == 1)
        follower.process.send_signal(signal.SIGCONT)
        wait_until(lambda: leaders(own_controllers) == [leader])
        wait_until(lambda: attempt(lambda: api.create(team.pods, pod("web", egress="100M"))) == "admitted")
        team.wait_charged("700M")

        (owner,) = training.worker("")["metadata"]["ownerReferences"]
        moved = {"metadata": {"ownerReferences": [{**owner, "name": "other", "uid": other["uid"]}]}}
        for growth in (
            (api.create, team.pods, training.worker("forged")),
            (api.patch, f"{team.pods}/web", moved),
            (api.patch, f"{team.pods}/worker-0", moved),
            (api.patch, f"{PROJECTS}/{team.project}", {"spec": {"defaults": {"ingress": "1G"}}}),
        ):
            assert "exceeded quota while it cannot read mpijobs" in refusal(*growth)
        training.operator.create(team.pods, training.worker("worker-1"))

    wait_until(lambda: attempt(lambda: api.create(training.jobs, training.job("second", 0))) == "admitted")
    team.wait_charged("800M")


def test_an_unread_object_cannot_leave_the_owner_whose_charge_it_shares(training, own_controllers):
    api, child = training.api, training.job("child", 3)
    child["metadata"]["ownerReferences"] = training.worker("")["metadata"]["ownerReferences"]
    api.create(training.jobs, child)
    training.team.wait_charged("500M")
    own_controllers.kill()
    with training.conversion_down():
        own_controllers.revive()
        orphaned = {"metadata": {"ownerReferences": None}}
        assert "cannot read mpijobs" in refusal(api.patch, f"{training.jobs}/child", orphaned)


def test_a_quota_that_is_bound_during_an_outage_counts_the_unread_kind(training, own_controllers, objects):
    api, quota = training.api, objects.unique("quota")
    project = f"{PROJECTS}/{training.team.project}"
    objects.quota(quota, {"egress": "1G"}, scope="Shared")
    becomes(lambda: settled(api, project, "egress"), "500M")
    own_controllers.kill()
    with training.conversion_down():
        own_controllers.revive()
        api.patch(project, {"spec": {"grants": {"quotas": [quota]}}})
        wait_until(lambda: settled(api, f"{QUOTAS}/{quota}", "egress") in {"100M", "500M"})
        assert "asked 900M, used 500M" in refusal(api.create, training.team.pods, pod("web", egress="900M"))


def test_a_running_replica_refuses_what_its_failing_watch_would_hide(training):
    api, team = training.api, training.team
    with training.conversion_down():
        wait_until(lambda: training.is_reported("KindUnreadable"))
        for growth in (
            (api.create, training.jobs, training.job("second", 4)),
            (api.patch, f"{PROJECTS}/{team.project}", {"spec": {"defaults": {"egress": "200M"}}}),
        ):
            assert "cannot read mpijobs" in refusal(*growth)
        api.create(team.pods, pod("web", egress="500M"))
        training.operator.create(team.pods, training.worker("worker-1"))
        team.wait_charged("1G")


def test_a_version_that_is_no_longer_served_is_followed(training, own_controllers):
    api, team = training.api, training.team
    training.serve(v1=False)
    wait_until(lambda: training.is_reported("KindVersionNotServed"))
    api.patch(f"{training.jobs}/train/scale", {"spec": {"replicas": 5}})
    team.wait_charged("600M")

    own_controllers.kill()
    own_controllers.revive()
    assert "asked 500M, used 600M" in refusal(
        api.patch, f"{training.jobs}/train/scale", {"spec": {"replicas": 10}}
    )
    api.patch(f"{training.jobs}/train", {"spec": {"workers": 9}})
    training.operator.create(team.pods, training.worker("worker-1"))
    team.wait_charged("1G")

    training.serve(v1=True)
    wait_until(lambda: attempt(lambda: api.get(f"/apis/{training.group}/v1/mpijobs")) == "admitted")
    api.patch(f"{training.jobs}/train", {"spec": {"workers": 8}})
    team.wait_charged("900M")
    api.patch(team.ledger, {"spec": {"maxLifetime": "1s", "onExpiry": "Delete"}})
    becomes(lambda: api.get(training.jobs)["items"], [])
