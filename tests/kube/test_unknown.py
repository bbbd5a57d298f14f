"""An unknown Node or missing permissions must not be mistaken for a node without pods."""

from __future__ import annotations

import subprocess
import sys

import pytest

from testbed.apiserver.kube import Kube
from testbed.apiserver.server import ApiServer
from testbed.faults.replies import status
from testbed.waiting import wait_until
from tests.kube.conftest import Follow
from tests.kube.kubenode import EGRESS, Node, fresh

pytestmark = pytest.mark.kernel("htb", "nft")


def enforce(node: Node, kube: Kube) -> str:
    """Enforce one pod, stop the daemon and return the remaining classes."""
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={EGRESS: "10M"})
    node.daemon.start()
    wait_until(lambda: fresh(node) and "ceil 10Mbit" in node.classes())
    pods_file = node.daemon.paths.net / "pods"  # another backend writes it, possibly later
    wait_until(lambda: pods_file.exists() and "/web" in pods_file.read_text())
    node.daemon.stop()
    return node.classes()


def rename(node: Node, name: str) -> None:
    node.document["node"]["name"] = name
    node.daemon.configure(node.document)


def finding(node: Node) -> dict[str, str]:
    findings = [
        listed_finding
        for listed_finding in node.status()["findings"]
        if listed_finding["code"] == "node-unknown"
    ]
    return findings[0] if findings else {}


def test_a_wrong_node_name_removes_nothing_and_a_similar_name_is_suggested(node: Node, kube: Kube) -> None:
    name = f"{kube.node}.example.org"
    before = enforce(node, kube)
    files = {path.name: path.read_bytes() for path in node.daemon.paths.net.iterdir()}
    rename(node, name)
    node.proxy.answer(status(503), path="/api/v1/nodes")
    node.daemon.start()
    wait_until(lambda: node.sources()["pods"] == node.sources()["nodeslo"] == "fresh")
    wait_until(node.pods)  # the first pass may run before the sources' thread has handed over the saved pods
    assert set(node.pods()) == {"web"}, (
        "no pod is listed under this name, and it is not known yet that it is wrong"
    )
    node.proxy.clear()
    wait_until(lambda: bool(finding(node)))
    reported = finding(node)
    assert reported["severity"] == "error"
    assert name in reported["message"]
    assert f" {kube.node}:" in reported["hint"]
    assert (node.status()["ready"], set(node.status()["waited_for"])) == (False, {"node"})
    assert (node.classes(), set(node.pods())) == (before, {"web"})
    assert {path.name: path.read_bytes() for path in node.daemon.paths.net.iterdir()} == files
    dry = node.rig.node.popen([*node.daemon.command, "--dry-run"], stdout=subprocess.PIPE, own_sysfs=True)
    printed = dry.communicate(timeout=40)[0].decode()
    assert (dry.returncode, "delete" in printed, "error: node " in printed) == (1, False, True)


def test_a_node_created_later_is_detected(node: Node, kube: Kube) -> None:
    name = f"{kube.node}-later"
    rename(node, name)
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={EGRESS: "10M"}, node=name)
    node.daemon.start()
    wait_until(lambda: bool(finding(node)) and "web" in node.pods())
    assert ("mode-unknown" in node.codes(), node.classes()) == (True, "")
    kube.create_node(name)
    wait_until(lambda: "ceil 10Mbit" in node.classes())
    wait_until(lambda: node.status()["ready"] and node.codes() == set())


def test_deleting_the_node_removes_nothing(node: Node, kube: Kube) -> None:
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={EGRESS: "10M"})
    kube.create_slo(
        {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": "60M"}}}}
    )
    node.daemon.start()
    wait_until(lambda: fresh(node) and "ceil 10Mbit" in node.classes())
    kube.api.delete(f"/api/v1/nodes/{kube.node}")
    wait_until(lambda: bool(finding(node)))
    before = node.classes()
    kube.remove_pod("web")
    kube.delete_slo()
    kube.create_pod("db", ips=["10.88.0.98"], annotations={EGRESS: "13M"})
    wait_until(lambda: "ceil 13Mbit" in node.classes())
    assert set(before.splitlines()) < set(node.classes().splitlines())
    assert set(node.pods()) == {"web", "db"}
    kube.create_node(kube.node)
    wait_until(lambda: set(node.pods()) == {"db"} and "ceil 10Mbit" not in node.classes())
    assert node.codes() == set()


@pytest.mark.parametrize(
    ("configured", "registered"),
    [("W1.example.org", "w1.example.org"), ("w2.example.org", "w2"), ("w3", "w3.example.org")],
)
def test_names_that_differ_in_case_or_domain_are_suggested(
    configured: str, registered: str, follow: Follow, apiserver: ApiServer
) -> None:
    Kube(apiserver.admin, "near").create_node(registered)
    followed = follow(apiserver, configured)
    followed.until(
        lambda: any(f" {registered}:" in listed_finding.hint for listed_finding in followed.findings)
    )


@pytest.fixture
def probed(node: Node) -> str:
    """Enable the metrics listener and return the URL of /readyz in the node's namespace."""
    node.document["metrics"] = {"listen": "127.0.0.1:9469"}
    node.daemon.configure(node.document)
    return "http://127.0.0.1:9469/readyz"


READYZ = """
import sys, urllib.error, urllib.request
try:
    answer = urllib.request.urlopen(sys.argv[1], timeout=5)
except urllib.error.HTTPError as problem:
    answer = problem
print(answer.status, answer.read().decode())
"""


def readyz(node: Node, url: str) -> str:
    return node.rig.node.run([sys.executable, "-c", READYZ, url]).stdout


def test_a_new_release_without_permissions_is_not_ready(node: Node, kube: Kube, probed: str) -> None:
    before = enforce(node, kube)
    node.proxy.answer(status(403))
    node.daemon.start()
    wait_until(lambda: sum(reason.startswith("403") for reason in node.status()["waited_for"].values()) == 3)
    assert "source-away" in node.codes()
    answer = readyz(node, probed)
    assert answer.startswith("503 ")
    assert all(f"source {name}: 403" in answer for name in ("pods", "nodeslo", "node"))
    assert node.classes() == before
    node.proxy.clear()
    wait_until(lambda: readyz(node, probed).startswith("200 "))
    node.proxy.refuse()
    node.proxy.reset()
    wait_until(lambda: "source-away" in node.codes())
    assert readyz(node, probed).startswith("200 ")
