"""Trouble on the controller's side stops as little as possible, and passes by itself."""

import json
import os
from functools import partial

import pytest

from testbed.apiserver.client import ApiError
from testbed.apiserver.kube import NODES, pods_path
from testbed.apiserver.launch import write_kubeconfig
from testbed.cluster.controllers import Controllers, Replica
from testbed.cluster.objects import Objects, pod
from testbed.cluster.observing import events
from testbed.cluster.quotas import at_once, becomes, creations, refusal, tenant
from testbed.faults.replies import status
from testbed.permissions import L0_FOR_ALL
from testbed.waiting import wait_until
from tests.cluster.admission import calls
from tests.cluster.placement.racks import offer

pytestmark = pytest.mark.timeout(300)


def test_ledger_writes_do_not_queue_behind_the_requests_that_wait_for_them(start_plane):
    plane = start_plane("--max-requests-inflight=100", "--max-mutating-requests-inflight=50")
    objects = Objects(plane)
    with Controllers(plane) as controllers:
        controllers.start(replicas=1)
        team = tenant(objects, {"egress": "20G"})
        # An administrator is exempt from flow control, and kube-system has a level of its own.
        operator = objects.user(rules=[{"apiGroups": [""], "resources": ["pods"], "verbs": ["create"]}])
        wait_until(
            lambda: (
                not calls.refusal_if_any(operator.create, team.pods, pod("probe", egress="1M"), dryRun="All")
            )
        )
        assert at_once(creations(operator, team.namespace, 150)) == ["admitted"] * 150
        team.wait_charged("15G")
        operator.close()


def test_offers_follow_the_nodes_after_etcd_is_restored(start_plane):
    plane = start_plane()
    objects, api = Objects(plane), plane.api

    def set_total(total, mbps):
        api.patch(f"{NODES}/a", calls.annotated({"node.koordinator.sh/network-bandwidth": total}))
        becomes(lambda: offer(api, "a"), mbps)

    with Controllers(plane) as controllers:
        # With this duration the leader keeps its term through the restarts.
        (replica,) = controllers.start("--lease-duration=300s", replicas=1).replicas
        objects.node("a", bandwidth="1G")
        becomes(lambda: offer(api, "a"), 1000)
        backup = plane.server.back_up()
        for number in range(300):
            api.patch("/api/v1/namespaces/default", calls.annotated({"revision": str(number)}))
        set_total("2G", 2000)
        plane.server.go_back(backup)
        set_total("3G", 3000)
        assert "leadership-lost" not in replica.log()


def test_a_failed_ledger_write_is_a_429_until_the_hub_counts_as_away(
    own_controllers, objects, make_proxy, tmp_path
):
    proxy, team, api = make_proxy(objects.plane.server), tenant(objects, {"egress": "1G"}), objects.api
    hub = write_kubeconfig(tmp_path / "hub", proxy.url, proxy.ca_file, token=api.token)
    own_controllers.start(f"--hub-kubeconfig={hub}", "--cluster-name=default", replicas=1)
    create = partial(api.create, team.pods, pod("step", egress="100M"))
    team.wait_charged("0")

    proxy.answer(status(503), method="PUT")
    with pytest.raises(ApiError) as raised:
        create()
    body = raised.value.body
    assert (raised.value.status, body["reason"], body["details"]["retryAfterSeconds"]) == (
        429,
        "TooManyRequests",
        2,
    )

    proxy.answer(status(503))
    wait_until(lambda: calls.refusal_if_any(create).startswith("403"))
    message = refusal(create)
    assert "exceeded quota while the hub is unavailable" in message
    assert "is forbidden: exceeded quota" in message
    proxy.clear()
    wait_until(lambda: not calls.refusal_if_any(create))


def test_a_changed_configuration_applies_and_an_invalid_one_does_not(own_controllers, objects, tmp_path):
    config, api = tmp_path / "netqos.yaml", objects.api

    def write(text):
        (tmp_path / "next").write_text(text)
        (tmp_path / "next").replace(config)

    write("{}")
    own_controllers.start(f"--config={config}", replicas=1)
    team = tenant(objects, {"egress": "1G", "l0.egress": "1G"})
    service = partial(pod, egress="100M", labels={calls.CLASS: "LS"})
    api.create(team.pods, service("old"))
    team.wait_charged("100M", "l1.egress")

    kinds = [{"resource": "widgets.v1.example.org", "parts": [{"template": "spec.template"}]}]
    policy = {"namespaces": L0_FOR_ALL}
    write(json.dumps({"classes": {"LS": "l0"}, "policy": policy, "controller": {"customKinds": kinds}}))
    team.wait_charged("100M", "l0.egress")
    assert "selects level l0" in refusal(api.create, team.pods, service("new"))
    wait_until(lambda: events(api, "RestartNeeded"))

    # The second file has valid syntax, but the agents reject it and go on with L0.
    for text, word in (("classes: {LS: fastest}", "fastest"), ("backends: [epbf]", "epbf")):
        write(text)
        wait_until(lambda word=word: word in str(events(api, "ConfigurationInvalid")))
        assert "selects level l0" in refusal(api.create, team.pods, service("new"))
    write("{}")
    team.wait_charged("100M", "l1.egress")
    api.create(team.pods, service("new"))


def test_offers_follow_the_pools_of_the_configuration(own_controllers, objects, tmp_path):
    config, api, node = tmp_path / "netqos.yaml", objects.api, objects.unique("node")

    def write(**totals):
        pools = [
            {"nodeSelector": {"matchLabels": {"type": name}}, "bandwidth": {"tx": total, "rx": total}}
            for name, total in totals.items()
        ]
        (tmp_path / "next").write_text(json.dumps({"node": {"pools": pools}}))
        (tmp_path / "next").replace(config)

    write(small="1G", large="2G")
    own_controllers.start(f"--config={config}", replicas=1)
    objects.node(node, bandwidth=None, labels={"type": "small"})
    becomes(lambda: offer(api, node), 1000)
    api.patch(f"{NODES}/{node}", {"metadata": {"labels": {"type": "large"}}})
    becomes(lambda: offer(api, node), 2000)
    write(large="3G")
    becomes(lambda: offer(api, node), 3000)


def test_a_python_without_memfd_create_serves_its_certificate(
    own_controllers, objects, tmp_path, monkeypatch
):
    (tmp_path / "sitecustomize.py").write_text(
        "import os\ndel os.memfd_create\nprint('memfd is gone', flush=True)\n"
    )
    path = os.pathsep.join(filter(None, (str(tmp_path), os.environ.get("PYTHONPATH"))))
    start = Replica.start

    def start_without(replica):
        replica._command = ["env", f"PYTHONPATH={path}", *replica._command]
        start(replica)

    monkeypatch.setattr(Replica, "start", start_without)
    (replica,) = own_controllers.start(replicas=1).replicas
    assert "memfd is gone" in replica.log()
    assert "annotation" in refusal(
        objects.api.create, pods_path(objects.namespace()), pod("a", egress="fast")
    )
