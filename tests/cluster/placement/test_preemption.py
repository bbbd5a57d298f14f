"""Preemption by the real scheduler where requests misstate the bandwidth that a victim frees."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from testbed.apiserver.kube import pods_path
from testbed.cluster.objects import condition, pod
from testbed.cluster.plane import DOMAINS, PROJECTS, QUOTAS
from testbed.cluster.quotas import EGRESS, at_once, becomes, settled, wait_ready
from tests.cluster.placement.racks import offer, outcome, rack

pytestmark = [pytest.mark.usefixtures("controllers"), pytest.mark.timeout(240)]


class Rack:
    """Three nodes in a domain of 900M. No kubelet runs, so a victim stays visible as terminating."""

    def __init__(self, objects):
        self.objects, self.api, self.project = objects, objects.api, objects.unique("shop")
        objects.quota(self.project, {"egress": "10G"})
        objects.project(self.project, quotas=[self.project])
        wait_ready(self.api, f"{PROJECTS}/{self.project}")
        self.namespace = objects.namespace(self.project)
        self.pods = pods_path(self.namespace)
        self.name, self.nodes = rack(objects, "900M", nodes=3)
        self.domain = f"{DOMAINS}/{self.name}"
        priority = {"metadata": {"name": self.name}, "value": 1000}
        objects.create("/apis/scheduling.k8s.io/v1/priorityclasses", priority)
        self.wait_offers(900, 900, 900)
        objects.plane.start_scheduler()

    def create(self, name, egress, **spec):
        high = {} if name.startswith("low") else {"priorityClassName": self.name}
        self.api.create(self.pods, pod(name, egress=egress, **high, **spec))

    def run(self, name, egress, node):
        self.create(name, egress, nodeSelector={"kubernetes.io/hostname": self.nodes[node]})
        becomes(lambda: self.state(name), self.name)

    def set_limit(self, name, egress):
        self.api.patch(f"{self.pods}/{name}", {"metadata": {"annotations": {EGRESS: egress}}})

    def set_capacity(self, egress):
        self.api.patch(self.domain, {"spec": {"capacity": {"egress": egress}}})

    def remove(self, name):
        self.api.delete(f"{self.pods}/{name}", gracePeriodSeconds=0)

    def wait_offers(self, *expected):
        becomes(lambda: tuple(offer(self.api, node) for node in self.nodes), expected)

    def state(self, name):
        document = self.api.get(f"{self.pods}/{name}")
        return outcome(document) or condition(document, "PodScheduled").get("reason")

    def victims(self):
        pod_metadata = (listed_pod["metadata"] for listed_pod in self.objects.pods(self.namespace))
        return [meta["name"] for meta in pod_metadata if "deletionTimestamp" in meta]

    def wait_deferred(self, name, cause):
        """Wait until the leader has judged a pod and kept its gate."""
        selector = f"involvedObject.name={name},reason=PreemptionDeferred"

        def is_reported():
            events = self.api.get(f"/api/v1/namespaces/{self.namespace}/events", fieldSelector=selector)
            return any(cause in event["message"] for event in events["items"])

        becomes(lambda: (self.victims(), is_reported()), ([], True))
        assert self.state(name) == "SchedulingGated"

    def exceed(self):
        for node in range(3):
            self.run(f"high{node}", "200M", node)
            self.run(f"low{node}", "100M", node)
        self.set_capacity("600M")
        becomes(lambda: condition(self.api.get(self.domain), "Exceeded").get("status"), "True")
        self.wait_offers(300, 300, 300)


@pytest.fixture
def site(objects):
    return Rack(objects)


def test_an_exceeded_domain_loses_no_pod_until_preemption_can_help(site):
    site.exceed()
    site.create("vip", "100M")
    site.create("queued", "100M", schedulingGates=[{"name": "example.org/queue"}])
    site.wait_deferred("vip", "exceed")

    # An exceeded quota must not refuse the removal of the gate.
    site.api.patch(f"{QUOTAS}/{site.project}", {"spec": {"hard": {"egress": "100M"}}})
    site.set_capacity("900M")
    becomes(
        lambda: site.api.get(f"{site.pods}/queued")["spec"]["schedulingGates"],
        [{"name": "example.org/queue"}],
    )
    becomes(lambda: len(site.victims()), 1)
    site.remove(*site.victims())
    becomes(lambda: site.state("vip"), site.name)
    assert site.victims() == []


def test_a_burst_takes_the_room_elsewhere_and_no_victims_in_an_exceeded_domain(site, objects):
    site.exceed()
    other, (node,) = rack(objects, "200M", nodes=1)
    becomes(lambda: offer(site.api, node), 200)
    names = [f"vip{number}" for number in range(4)]
    at_once([lambda name=name: site.create(name, "100M") for name in names])
    becomes(lambda: sorted(map(site.state, names)), ["SchedulingGated"] * 2 + [other] * 2)
    becomes(lambda: settled(site.api, f"{DOMAINS}/{other}"), "200M")
    for name in names:
        if site.state(name) != other:
            site.wait_deferred(name, "exceed")


@pytest.mark.parametrize(("limit", "offers"), [("300M", (300, 0, 0)), ("290M", (330, 30, 30))])
def test_pods_with_raised_limits_are_not_all_preempted_where_one_would_do(site, limit, offers):
    for number in range(3):
        site.run(f"low{number}", "100M", 0)
        site.set_limit(f"low{number}", limit)
    site.wait_offers(*offers)
    site.create("vip", "300M")
    site.wait_deferred("vip", f"{site.namespace}/low")

    site.remove("low0")
    becomes(lambda: site.state("vip"), site.name)
    assert site.victims() == []


def test_a_pod_with_a_lowered_limit_is_not_preempted_for_more_than_it_frees(site):
    site.run("low", "300M", 0)
    site.set_limit("low", "100M")
    site.run("high", "800M", 1)
    site.wait_offers(300, 800, 0)
    site.create("vip", "300M")
    site.wait_deferred("vip", f"{site.namespace}/low")


def test_a_raised_limit_is_preempted_only_for_what_its_pod_requests(site):
    for node in range(3):
        site.run(f"low{node}", "100M", node)
        site.set_limit(f"low{node}", "300M")
    site.wait_offers(100, 100, 100)
    site.create("vip", "200M")
    becomes(lambda: site.state("vip"), "insufficient")
    assert site.victims() == []
    site.remove("vip")

    site.create("small", "100M")
    becomes(lambda: len(site.victims()), 1)
    site.remove(*site.victims())
    becomes(lambda: site.state("small"), site.name)
    assert site.victims() == []


def test_the_documented_command_removes_the_gate(site, plane):
    site.exceed()
    site.create("vip", "100M")
    site.wait_deferred("vip", "exceed")
    page = (Path(__file__).parents[3] / "docs/cluster/placement.md").read_text(encoding="utf-8")
    (patch,) = re.findall(r"kubectl patch pod NAME -p '(.*)'", page)
    plane.kubectl("patch", "pod", "vip", "-n", site.namespace, "-p", patch)
    becomes(lambda: bool(site.victims()), True)
