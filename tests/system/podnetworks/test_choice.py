"""What the real daemon and `doctor` say about the choice of a backend."""

import http.client
import json
from contextlib import closing

import pytest

from netqos.cli.kubectl.commands import health
from netqos.rig.daemon import DEADLINE_S, netqosctl
from netqos.rig.node import Rig
from testbed.waiting import wait_until
from tests.system.lacking import environment_without
from tests.system.podnetworks.installation import installed, limited

pytestmark = pytest.mark.kernel("veth", "bpf", "htb", "ifb", "nft-fib")

ADD_CILIUM = ["ip", "link", "add", "cilium_host", "type", "veth", "peer", "name", "cilium_net"]


@pytest.fixture
def rig():
    with Rig(["web"]) as rig:
        yield rig


@pytest.fixture
def daemon(rig):
    with installed(rig, workloads=[limited(rig, "web")], metrics={"listen": "127.0.0.1:9469"}) as daemon:
        yield daemon


def doctor(rig, daemon):
    command = daemon.confined(netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)]))
    output = rig.node.run(command, check=False, timeout_s=DEADLINE_S).stdout
    assert "hostLegacyRouting" not in output
    return {check["name"]: check for check in json.loads(output)["checks"]}


def fetch(rig, path):
    with rig.node.entered(), closing(http.client.HTTPConnection("127.0.0.1", 9469)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_a_node_switches_when_cilium_appears_and_not_back_when_it_goes(rig, daemon):
    daemon.start()
    assert daemon.runs("tc")
    rig.node.run(ADD_CILIUM)
    wait_until(lambda: daemon.runs("ebpf"))
    assert (
        "ebpf, because pods are attached through Cilium" in rig.node.run(netqosctl(daemon, ["status"])).stdout
    )
    assert doctor(rig, daemon)["pod network"]["verdict"] == "ok"

    rig.node.run(["ip", "link", "del", "cilium_host"])
    rig.node.run(
        ["ip", "link", "set", rig.uplink, "mtu", "1400"]
    )  # shows when the links have been read again
    wait_until(lambda: daemon.client.get("/v1/node")["uplinks"][0]["mtu"] == 1400)
    assert daemon.status()["backend_reason"].startswith("ebpf")


def test_without_ebpfs_rights_tc_runs_and_the_missing_one_is_named(rig, daemon):
    rig.node.run(ADD_CILIUM)
    daemon.capabilities.remove("PERFMON")
    daemon.start()
    assert daemon.runs("tc")
    assert "CAP_PERFMON" in daemon.problems()["backend-fallback"]["message"]
    assert doctor(rig, daemon)["pod network"]["verdict"] == "warn"


def test_ebpf_runs_where_tc_cannot(daemon):
    assert "sch_htb" in daemon.start(env=environment_without("htb"))["backend_reason"]
    assert daemon.runs("ebpf")
    assert "no-htb" not in daemon.problems()


def test_a_node_without_any_backend_is_ready_but_unhealthy(rig, daemon):
    daemon.capabilities.remove("PERFMON")
    status = daemon.start(env=environment_without("htb"))
    assert fetch(rig, "/readyz")[0] == 200
    assert 'netqos_finding{code="no-backend",severity="error"} 1' in fetch(rig, "/metrics")[1]
    assert daemon.enforcers(["web"]) == {()}
    cluster = {
        "findings": health.by_code({"rig": status["findings"]}),
        "nodes": [{"node": "rig", "source": "agent"}],
        "controller": {"state": health.NOT_INSTALLED},
        "rollout": None,
    }
    assert list(health.problems(cluster, {}, {"rig": status})) == ["errors on 1 node (rig)"]
