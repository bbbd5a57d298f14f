"""kubectl netqos through pods/exec, against the installed agent."""

import json
import os
import sys
import tarfile
from pathlib import Path

import pytest

from netqos.rig.networks import OUTSIDE, WIRE
from netqos.rig.processes import run_tool
from tests.apiserver.kube import Kube, pods_path
from tests.kube.manifests import kustomize
from tests.node.cluster import Cluster
from tests.node.pods import Pods
from tests.node.reachable import reachable_node
from tests.node.realnode import wait_until

BYPASS = """table ip bypass {
    chain late {
        type filter hook postrouting priority 100;
        tcp dport 9471 meta priority set 4e51:0
    }
}
"""
"""Sends the check's egress through HTB's direct queue, past every class."""


@pytest.mark.timeout(900)
def test_the_commands_reach_the_agent(node_programs, image_archive, renderer, tmp_path):
    with reachable_node(node_programs) as node:
        node.containerd.import_image(image_archive)
        cluster = Cluster(node)
        cluster.enable_levels()
        kube = Kube(node.api, "shop", node=node.name)
        cluster.wait_for_account(kube.namespace)
        Pods(node, kube).start("bulk", labels={"koordinator.sh/qosClass": "BE"})
        cluster.deploy(kustomize(renderer, "plain"))
        path = os.pathsep.join((str(renderer), str(Path(sys.executable).parent), os.environ["PATH"]))
        plugin = ["env", f"PATH={path}", f"KUBECONFIG={node.server.access.kubeconfig}", "kubectl", "netqos"]

        def netqos(*arguments, code=0):
            command = [*plugin, *arguments, "-n", kube.namespace, "--request-timeout=60s"]
            done = run_tool(command, timeout_s=300, check=False)
            assert done.returncode == code, done.stdout + done.stderr
            return done.stdout

        [row] = json.loads(netqos("status", "--wait", "-o", "json"))["nodes"]
        assert row["egress"]["total_bps"] == 200_000_000
        [bulk] = json.loads(netqos("top", "-o", "json"))["pods"]
        assert (bulk["name"], bulk["level"]) == ("bulk", "L2")
        override = json.loads(netqos("limit", "bulk", "--egress=10M", "--reason=a $test", "-o", "json"))
        assert (override["reason"], override["self_reported_user"]) == ("a $test", "admin")
        assert "egress limit 10 Mbit" in netqos("explain", "pod/bulk")
        assert "override ended" in netqos("limit", f"{kube.namespace}/bulk", "--delete")
        assert cluster.ask("limits")["overrides"] == []
        check_passes_until_shaping_is_bypassed(node, kube, netqos)
        the_bypass_is_in_the_status_and_the_bundle(node, netqos, tmp_path / "bundle.tar.gz")
        assert cluster.ctl("record", "-", "--for=1s").count('{"recording":') == 1
        assert cluster.ask("record", "loop.jsonl", "--for=1s")["bytes"] > 0


def check_passes_until_shaping_is_bypassed(node, kube, netqos):
    restricted = {"pod-security.kubernetes.io/enforce": "restricted"}
    node.api.patch(f"/api/v1/namespaces/{kube.namespace}", {"metadata": {"labels": restricted}})
    address = str(WIRE.host(OUTSIDE, 4))

    def verdicts(code):
        [result] = json.loads(netqos("check", f"--receiver={address}", "-o", "json", code=code))["nodes"]
        return {(one["step"], one["direction"]): one["verdict"] for one in result["measurements"]}

    listen = [sys.executable, "-m", "netqos.cli.kubectl.main", "receiver", f"--listen={address}"]
    with node.wire.popen(listen) as receiver:
        try:
            wait_until(lambda: ":9471" in node.wire.run(["ss", "-ltn"]).stdout, "the receiver listens", 60)
            assert list(verdicts(0).values()) == ["ok"] * 2 + ["holds"] * 4
            node.node.run(["nft", "-f", "-"], text=BYPASS)
            failed = {key for key, verdict in verdicts(1).items() if verdict == "exceeded"}
            assert failed == {("limit", "egress"), ("live change", "egress")}
        finally:
            receiver.kill()
    wait_until(lambda: len(node.api.get(pods_path(kube.namespace))["items"]) == 1, "the pods are gone", 60)


def the_bypass_is_in_the_status_and_the_bundle(node, netqos, file):
    out = netqos("status", "--wait", "--timeout=1s", code=1)
    assert f"error class-set-by-others on 1 node ({node.name})" in out
    assert json.loads(netqos("bundle", f"--file={file}", "-o", "json"))["missing"] == {}
    with tarfile.open(file) as archive:

        def read(name):
            return archive.extractfile(f"netqos-bundle/nodes/{node.name}/{name}").read().decode()

        assert "in table ip bypass" in read("report.html")
        assert "class-set-by-others" in read("netqosd.log")
        assert "passed unshaped since" in read("doctor.txt")
