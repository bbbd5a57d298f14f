"""After a restart without the API server, edits of the file apply, and changes that must wait are reported."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator

import pytest

from netqos.model.levels import Direction
from netqos.rig.daemon import netqosctl
from testbed.apiserver.kube import Kube
from testbed.faults.replies import status
from testbed.rates import at_most
from testbed.waiting import wait_until
from tests.kernel.flood import assert_flood
from tests.kube.kubenode import EGRESS, Node, fresh

M = 1_000_000
METRICS = "127.0.0.1:9469"
SCRAPE = f"import urllib.request as r; print(r.build_opener(r.ProxyHandler({{}})).open('http://{METRICS}/metrics').read().decode())"
LEVEL = "koordinator.sh/net-qos-class"

pytestmark = pytest.mark.kernel("htb", "nft")


@pytest.fixture(autouse=True)
def _stopped(node: Node, kube: Kube) -> Iterator[None]:
    """Leave a node with L2 at 80 of 100 Mbit/s, L1 at 70 by NodeSLO, two pods, and no daemon."""
    node.document["node"]["bandwidth"] = {"tx": "100M", "rx": "100M"}
    node.document["metrics"] = {"listen": METRICS}
    set_l2_ceiling(node, "80%")
    kube.create_pod("web", ips=[node.rig.pod("web").address], annotations={LEVEL: "l2"})
    kube.create_pod("db", ips=["10.88.0.99"], annotations={EGRESS: "12M"})
    classes = {"lsClass": {"networkQOS": {"enable": True, "egressLimit": "70M"}}}
    kube.create_slo({"resourceQOSStrategy": classes})
    node.daemon.start()
    wait_until(lambda: fresh(node) and "ceil 12Mbit" in node.classes() and ceilings(node) == (70, 80))
    node.daemon.stop()
    yield
    node.daemon.stop()


def set_l2_ceiling(node: Node, share: str) -> None:
    node.document["policy"]["levels"] = {"l2": {"txMin": "10%", "txMax": share}}
    node.daemon.configure(node.document)


def restart_without_server(node: Node) -> None:
    node.proxy.refuse()
    node.daemon.start()
    wait_until(lambda: "source-away" in node.codes())


def ceilings(node: Node) -> tuple[int, ...]:
    """Read the egress ceilings of L1 and L2 from the kernel, in Mbit/s."""
    return tuple(map(int, re.findall(r"class htb 4e51:1[12] .* ceil (\d+)Mbit", node.classes())))


def metric(node: Node, name: str, **labels: str) -> float:
    lines = node.rig.node.run([sys.executable, "-c", SCRAPE]).stdout.splitlines()
    wanted = [f"{name}{{", *(f'{key}="{value}"' for key, value in labels.items())]
    (line,) = [listed_line for listed_line in lines if all(part in listed_line for part in wanted)]
    return float(line.split()[-1])


def tc_plan(node: Node) -> dict:
    return node.daemon.client.get("/v1/plan")["plans"][0]


@pytest.mark.parametrize("are_pods_persisted", [True, False])
def test_a_lowered_ceiling_applies(node: Node, are_pods_persisted: bool) -> None:
    if not are_pods_persisted:
        (node.daemon.paths.state / "pods.json").unlink()
    restart_without_server(node)
    set_l2_ceiling(node, "20%")
    wait_until(lambda: ceilings(node) == (70, 20))
    assert_flood(node.rig, "web", {Direction.TX: at_most(21 * M)}, offered_bps=40 * M)
    assert "ceil 12Mbit" in node.classes()
    wait_until(
        lambda: json.loads((node.daemon.paths.net / "node").read_text())["l2_tx_bps_max"] == 20 * M / 8
    )
    shown = node.status()
    assert shown["directions"]["tx"]["enforced_by"] == ["tc"]
    assert (shown["backends"]["tc"]["pending"]["deferred"] == 0) is are_pods_persisted
    assert {operation["verb"] for operation in tc_plan(node)["deferred"]} <= {"delete", "change"}
    assert not shown["ready"]


def test_edits_made_while_the_daemon_was_down_apply_including_removals(node: Node) -> None:
    set_l2_ceiling(node, "20%")
    node.document["workloads"] = [
        {"name": "job", "match": {"addresses": ["10.88.0.98"]}, "limits": {"egress": "9M"}}
    ]
    node.daemon.configure(node.document)
    restart_without_server(node)
    wait_until(lambda: ceilings(node) == (70, 20) and "ceil 9Mbit" in node.classes())
    del node.document["workloads"]
    node.daemon.configure(node.document)
    wait_until(lambda: "ceil 9Mbit" not in node.classes())
    wait_until(lambda: "workload:job" not in (node.daemon.paths.net / "pods").read_text())
    assert "ceil 12Mbit" in node.classes()


def test_a_deleted_pod_is_removed_while_only_the_nodeslo_is_unreachable(node: Node, kube: Kube) -> None:
    node.proxy.answer(status(403), path="/apis/slo.koordinator.sh")
    node.daemon.start()
    kube.remove_pod("db")
    wait_until(lambda: "ceil 12Mbit" not in node.classes())
    assert (ceilings(node), set(node.status()["waited_for"])) == ((70, 80), {"nodeslo"})


def test_without_saved_values_the_levels_wait_and_every_view_says_so(node: Node) -> None:
    """Applying the file would overwrite L1's ceiling from the unreachable NodeSLO, also after a second restart."""
    mode = node.daemon.paths.state / "mode.json"  # without it, the daemon would not even add anything
    saved = mode.read_bytes()
    shutil.rmtree(mode.parent)
    mode.parent.mkdir()
    mode.write_bytes(saved)
    node.document["workloads"] = [{"name": "job", "match": {"addresses": ["10.88.0.98"]}, "level": "l2"}]
    set_l2_ceiling(node, "20%")
    restart_without_server(node)
    node.daemon.stop()
    restart_without_server(node)
    assert ceilings(node) == (70, 80)

    shown = node.status()
    egress, backend = shown["directions"]["tx"], shown["backends"]["tc"]
    assert (egress["enforced_by"], egress["levels"]["L2"]["enforced"]) == ([], False)
    assert "deferred" in egress["not_enforced"]
    assert backend["state"] == "degraded"
    assert ("changes-deferred", "warning") in {
        (finding["code"], finding["severity"]) for finding in backend["findings"]
    }
    explained = node.daemon.client.get("/v1/explain?pod=job")["enforcement"]
    (level,) = [entry for entry in explained if entry["direction"] == "egress"]
    assert (level["enforced"], level["reason"]) == (False, egress["not_enforced"])
    deferred = tc_plan(node)["deferred"]
    assert any(
        "4e51:12 on up0" in operation["subject"] and "80M -> 20M" in operation["detail"]
        for operation in deferred
    )
    printed = subprocess.run(netqosctl(node.daemon, ["plan"]), capture_output=True, text=True, check=True)
    assert f"tc: {len(deferred)} changes deferred" in printed.stdout
    assert metric(node, "netqos_backend_pending_changes", backend="tc", reason="deferred") == len(deferred)
    assert metric(node, "netqos_level_enforced", direction="tx", level="L2") == 0

    node.proxy.restore()
    wait_until(lambda: ceilings(node) == (70, 20))
    wait_until(lambda: node.status()["directions"]["tx"]["enforced_by"] == ["tc"])
    wait_until(lambda: metric(node, "netqos_backend_pending_changes", backend="tc", reason="deferred") == 0)
