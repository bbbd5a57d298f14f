"""Offers, domains and the binding guard, with the real scheduler. NETQOS_REPEAT sets the runs of the race."""

from __future__ import annotations

from collections import Counter

import pytest

from netqos.cluster.model.keys import MBPS, STARTUP_TAINT
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.objects import condition, pod
from testbed.cluster.plane import DOMAINS
from testbed.cluster.quotas import EGRESS, at_once, becomes, creations, refusal, repeats, settled
from tests.cluster.placement.racks import offer, outcome, rack

pytestmark = [pytest.mark.usefixtures("controllers"), pytest.mark.timeout(240 + 30 * repeats(0))]


def test_two_racks_with_room_for_six_take_six_each(plane, objects):
    api = objects.api
    plane.start_scheduler()
    racks = dict(rack(objects, "600M") for _ in range(2))
    nodes = [node for names in racks.values() for node in names]
    namespace = objects.namespace()
    for run in range(repeats(2)):
        becomes(lambda: [offer(api, node) for node in nodes], [600] * 4)
        becomes(lambda: [settled(api, f"{DOMAINS}/{name}") for name in racks], ["0", "0"])
        assert at_once(creations(api, namespace, 16, prefix=f"run{run}-")) == ["admitted"] * 16
        expected = {**dict.fromkeys(racks, 6), "insufficient": 4}
        becomes(lambda: Counter(map(outcome, objects.pods(namespace))), expected)
        becomes(lambda: [settled(api, f"{DOMAINS}/{name}") for name in racks], ["600M", "600M"])
        placed = Counter(listed_pod["spec"].get("nodeName") for listed_pod in objects.pods(namespace))
        becomes(lambda: [offer(api, node) for node in nodes], [100 * placed[node] for node in nodes])
        api.delete_collection(pods_path(namespace), fieldSelector="spec.nodeName=")
        api.delete_collection(pods_path(namespace), gracePeriodSeconds=0)


def test_preemption_in_a_full_rack_takes_no_more_victims_than_needed(plane, objects):
    api, namespace = objects.api, objects.namespace()
    pods, (name, nodes) = pods_path(namespace), rack(objects, "400M")
    objects.create("/apis/scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": name}, "value": 1000})
    becomes(lambda: [offer(api, node) for node in nodes], [400, 400])
    for number in range(4):
        place = {"kubernetes.io/hostname": nodes[number % 2]}
        api.create(pods, pod(f"low{number}", egress="100M", nodeSelector=place))
    plane.start_scheduler()
    becomes(lambda: [offer(api, node) for node in nodes], [200, 200])
    at_once(creations(api, namespace, 2, prefix="waiting"))
    api.create(pods, pod("vip", egress="200M", priorityClassName=name))

    def names(is_chosen):
        return sorted(
            listed_pod["metadata"]["name"] for listed_pod in objects.pods(namespace) if is_chosen(listed_pod)
        )

    def leaving():
        return names(lambda listed_pod: "deletionTimestamp" in listed_pod["metadata"])

    becomes(lambda: len(leaving()), 2)
    # The scheduler nominates in a separate write. Until then, a victim's room is offered to the waiting pods.
    becomes(lambda: "nominatedNodeName" in api.get(f"{pods}/vip")["status"], True)
    for victim, left in zip(leaving(), ("300M", "400M"), strict=True):
        api.delete(f"{pods}/{victim}", gracePeriodSeconds=0)
        becomes(lambda: settled(api, f"{DOMAINS}/{name}"), left)
    becomes(lambda: "vip" in names(lambda listed_pod: listed_pod["spec"].get("nodeName")), True)
    assert leaving() == []
    assert names(lambda listed_pod: not listed_pod["spec"].get("nodeName")) == ["waiting0", "waiting1"]
    refused = api.get(f"/api/v1/namespaces/{namespace}/events", fieldSelector="involvedObject.name=vip")[
        "items"
    ]
    assert [event["message"] for event in refused if "has no room" in event["message"]] == []


def test_an_offer_follows_claims_and_never_falls_under_the_requests(plane, objects):
    api, namespace = objects.api, objects.namespace()
    pods, node = pods_path(namespace), objects.unique("node")
    plane.start_scheduler()
    objects.node(node, bandwidth="1G", labels={"pool": node})
    becomes(lambda: offer(api, node), 1000)
    # The webhook adds requests only once its watch has delivered an offer.
    becomes(lambda: MBPS.tx in str(api.create(pods, pod("probe", egress="1M"), dryRun="All")), True)
    api.create(pods, pod("web", egress="400M"))
    becomes(lambda: api.get(f"{pods}/web")["spec"].get("nodeName"), node)

    api.patch(f"{pods}/web", {"metadata": {"annotations": {EGRESS: "900M"}}})
    becomes(lambda: offer(api, node), 500)
    api.create(pods, pod("next", egress="200M"))
    becomes(lambda: outcome(api.get(f"{pods}/next")), "insufficient")
    objects.policy(node, {"pool": node}, overcommit=150)
    becomes(lambda: api.get(f"{pods}/next")["spec"].get("nodeName"), node)

    api.patch(
        f"{NODES}/{node}", {"metadata": {"annotations": {"node.koordinator.sh/network-bandwidth": "100M"}}}
    )
    becomes(lambda: offer(api, node), 600)
    zeroed = {MBPS.tx: "0", MBPS.rx: "0"}  # as some kubelets do when they restart
    api.patch(f"{NODES}/{node}/status", {"status": {"capacity": zeroed, "allocatable": zeroed}})
    becomes(lambda: offer(api, node), 600)


def test_a_node_of_unknown_capacity_takes_any_pod_and_loses_its_startup_taint(plane, objects):
    api, node, pods = objects.api, objects.unique("node"), pods_path(objects.namespace())
    plane.start_scheduler()
    other = {"key": "other", "effect": "PreferNoSchedule"}
    objects.node(node, bandwidth="10Gbps", taints=[{"key": STARTUP_TAINT, "effect": "NoSchedule"}, other])
    becomes(lambda: api.get(f"{NODES}/{node}")["spec"]["taints"], [other])
    assert offer(api, node) == 10**9
    api.create(pods, pod("huge", egress="400G"))
    becomes(lambda: api.get(f"{pods}/huge")["spec"].get("nodeName"), node)
    about_node = {"fieldSelector": f"involvedObject.name={node},reason=CapacityUnknown"}
    becomes(lambda: len(api.get("/api/v1/events", **about_node)["items"]), 1)
    assert '"10Gbps"' in api.get("/api/v1/events", **about_node)["items"][0]["message"]


def test_a_node_offers_nothing_until_the_cloud_controller_has_initialized_it(plane, objects):
    api = objects.api
    namespace = objects.namespace()
    pods = pods_path(namespace)
    instance_type = objects.unique("type")
    labels = {"node.kubernetes.io/instance-type": instance_type}
    objects.policy(instance_type, labels, nodeSLO={"systemStrategy": {"totalNetworkBandwidth": "1G"}})
    node = f"{instance_type}-new"
    control = f"{instance_type}-control"
    uninitialized = {"key": "node.cloudprovider.kubernetes.io/uninitialized", "effect": "NoSchedule"}
    objects.node(node, taints=[uninitialized, {"key": STARTUP_TAINT, "effect": "NoSchedule"}])
    objects.node(control, taints=[{"key": "other", "effect": "NoSchedule"}])
    becomes(lambda: None in (offer(api, node), offer(api, control)), False)
    assert (offer(api, node), offer(api, control)) == (0, 10**9)
    about_node = {"fieldSelector": f"involvedObject.name={node}"}
    becomes(
        lambda: {event["reason"] for event in api.get("/api/v1/events", **about_node)["items"]},
        {"AwaitingReport"},
    )

    plane.start_scheduler()
    becomes(lambda: MBPS.tx in str(api.create(pods, pod("probe", egress="1M"), dryRun="All")), True)
    for number in range(5):
        api.create(pods, pod(f"web{number}", egress="600M", nodeSelector=labels))
    _, startup = api.get(f"{NODES}/{node}")["spec"]["taints"]
    api.patch(f"{NODES}/{node}", {"metadata": {"labels": labels}, "spec": {"taints": [startup]}})
    becomes(lambda: Counter(map(outcome, objects.pods(namespace))), {instance_type: 1, "insufficient": 4})
    assert offer(api, node) == 1000


def test_claims_that_bypass_the_scheduler_need_room_in_the_domain(objects):
    api, pods = objects.api, pods_path(objects.namespace())
    name, nodes = rack(objects, "1500M", bandwidth="1G", maxNodes=1)
    ledger = f"{DOMAINS}/{name}"
    becomes(lambda: [offer(api, node) for node in nodes], [1000, 1000])
    api.create(pods, pod("huge", egress="100G", nodeName=nodes[0]))  # counts as its node's total
    api.create(pods, pod("web", egress="300M", nodeName=nodes[1]))
    message = refusal(api.create, pods, pod("more", egress="300M", nodeName=nodes[1]))
    assert f'NetworkDomain "{name}" has no room for egress: asked 300M, used 1.3G, allowed 1.5G' in message
    refusal(api.patch, f"{pods}/web", {"metadata": {"annotations": {EGRESS: "501M"}}})
    api.patch(f"{pods}/web", {"metadata": {"annotations": {EGRESS: "500M"}}})
    becomes(lambda: settled(api, ledger), "1500M")
    becomes(lambda: [offer(api, node) for node in nodes], [0, 0])

    api.create(pods, pod("unbound", egress="1M"))
    binding = {"metadata": {"name": "unbound"}, "target": {"name": nodes[1]}}
    assert name in refusal(api.create, f"{pods}/unbound/binding", binding)
    assert condition(api.get(ledger), "Exceeded")["message"] == "nodes: used 2, allowed 1"


def test_an_empty_domain_shows_zero_nodes(plane, objects):
    name, _ = rack(objects, "1G", nodes=0)
    becomes(lambda: plane.kubectl("get", "ndom", name, "--no-headers").stdout.split()[1:4], ["0", "0", "1G"])
