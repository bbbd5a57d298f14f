"""A daemon that starts while the API server is unreachable uses its checkpoint of the pods."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable

import pytest

from testbed.apiserver.kube import Kube
from testbed.waiting import wait_until
from tests.kube.kubenode import EGRESS, Node, fresh

M = 1_000_000

pytestmark = pytest.mark.kernel("htb", "nft")

End = Callable[[Node], object]


def stop_daemon(node: Node) -> None:
    node.daemon.stop()


def kill_after_checkpoint(node: Node) -> None:
    """Kill the daemon once it has written its checkpoint, which takes a few seconds."""
    wait_until(lambda: "12M" in kept(node))
    node.daemon.kill()


def kept(node: Node) -> str:
    path = node.daemon.paths.state / "pods.json"
    return path.read_text() if path.exists() else ""


def ceilings(classes: str) -> list[str]:
    """List the ceilings without classids, which may change."""
    return sorted(re.findall(r"ceil \w+", classes))


def published(node: Node) -> set[str]:
    path = node.daemon.paths.net / "pods"
    written = json.loads(path.read_text()) if path.exists() else {}
    return {entry["pod"] for entry in written.values()}


def stop_during_outage(node: Node, kube: Kube, end: End) -> str:
    """Enforce two pods, cut off the server, stop the daemon, and return the remaining classes."""
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={EGRESS: "10M"})
    kube.create_slo(
        {"resourceQOSStrategy": {"beClass": {"networkQOS": {"enable": True, "egressLimit": "60M"}}}}
    )
    node.daemon.start()
    wait_until(lambda: fresh(node) and "ceil 10Mbit" in node.classes())
    kube.create_pod("db", ips=["10.88.0.99"], annotations={EGRESS: "12M"})
    wait_until(lambda: "ceil 12Mbit" in node.classes())
    node.proxy.refuse()
    node.proxy.reset()
    wait_until(lambda: "source-away" in node.codes())
    before = node.classes()
    end(node)
    return before


@pytest.mark.parametrize("end", [stop_daemon, kill_after_checkpoint])
def test_checkpointed_pods_are_listed_explained_limited_and_stale_until_the_first_list(
    node: Node, kube: Kube, end: End
) -> None:
    before = stop_during_outage(node, kube, end)
    kube.remove_pod("db")
    kube.annotate_pod("web", {EGRESS: "20M"})
    status = node.daemon.start()
    wait_until(lambda: set(node.pods()) == {"web", "db"})
    assert node.classes() == before
    assert node.sources() == {"file": "fresh", "pods": "stale", "nodeslo": "stale", "node": "stale"}
    assert 0 < node.status()["sources"]["pods"]["age_s"] < 90
    assert (status["ready"], set(status["waited_for"])) == (False, {"pods", "nodeslo", "node"})
    name = f"{kube.namespace}/web"
    explained = node.daemon.client.get(f"/v1/explain?pod={name}")
    used = [choice["source"] for choice in explained["choices"]["egress"] if choice["verdict"] == "used"]
    assert used == [f"annotation {EGRESS}"]
    uid = node.pods()["web"]["uid"]
    node.daemon.client.put(f"/v1/overrides/{uid}", {"egress": "7M", "ttl": "10m"})
    wait_until(lambda: "ceil 7Mbit" in node.classes())
    node.daemon.client.request("DELETE", f"/v1/overrides/{uid}")

    node.proxy.restore()
    wait_until(lambda: set(node.pods()) == {"web"} and "ceil 20Mbit" in node.classes())
    wait_until(lambda: "ceil 12Mbit" not in node.classes())
    wait_until(lambda: fresh(node))
    assert node.status()["waited_for"] == {}
    wait_until(lambda: "20M" in kept(node) and "12M" not in kept(node))


def test_lost_kernel_state_is_rebuilt_from_the_checkpoint(node: Node, kube: Kube) -> None:
    before = stop_during_outage(node, kube, stop_daemon)
    node.rig.node.run(["tc", "qdisc", "del", "dev", node.rig.uplink, "root"])
    node.rig.node.run(["nft", "delete", "table", "inet", "netqos"])
    shutil.rmtree(node.daemon.paths.net)
    node.daemon.start()
    wait_until(lambda: ceilings(node.classes()) == ceilings(before))
    wait_until(lambda: published(node) == {f"{kube.namespace}/web", f"{kube.namespace}/db"})
    assert node.status()["directions"]["tx"]["levels"]["L2"]["ceiling_bps"] == 60 * M


def test_single_pass_writes_and_reads_the_checkpoint(node: Node, kube: Kube) -> None:
    kube.create_pod("web", ips=["10.88.0.11"], annotations={EGRESS: "12M"})
    command = [*node.daemon.command, "--once"]
    assert node.rig.node.popen(command, own_sysfs=True).wait(30) == 0
    node.rig.node.run(["tc", "qdisc", "del", "dev", node.rig.uplink, "root"])
    node.proxy.refuse()
    assert node.rig.node.popen(command, own_sysfs=True).wait(30) == 1
    assert "ceil 12Mbit" in node.classes()
