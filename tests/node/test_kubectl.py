"""kubectl netqos through pods/exec and services/proxy, against the agents on two real nodes."""

import json
import os
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from netqos.rig.processes import run_tool
from testbed import debian
from testbed.apiserver.kube import CORE, NODES, Kube
from testbed.backfill import backfilled
from testbed.manifests import kustomize
from testbed.node.cluster import Cluster
from testbed.node.pods import Pods
from testbed.node.reachable import SECOND, reachable_node, second_node
from testbed.node.real_node import wait_until
from tests.apiserver.fixtures import needed

BULK = {"koordinator.sh/qosClass": "BE"}
BYPASSED_PORT = 9472
BYPASS = f"""table ip bypass {{
    chain late {{
        type filter hook postrouting priority 100;
        tcp dport {BYPASSED_PORT} meta priority set 4e51:0
    }}
}}
"""
"""Sends the egress to one receiver through HTB's direct queue, past every class."""


@pytest.mark.serial
@pytest.mark.timeout(900)
def test_the_commands_reach_the_agents(node_programs, image_archive, renderer, tmp_path):
    with (
        reachable_node(node_programs) as node,
        second_node(node, node_programs) as second,
        ThreadPoolExecutor() as pool,
    ):
        imports = [pool.submit(runtime.import_image, image_archive) for runtime in (node.containerd, second)]
        cluster = Cluster(node, ("endpoint", "endpointslice"))
        cluster.enable_levels()
        kube = Kube(node.api, "shop", node=node.name)
        cluster.wait_for_account(kube.namespace)
        pods = Pods(node, kube)
        pods.create("bulk", labels=BULK)
        for future in imports:
            future.result()
        wait_until(lambda: node.api.get(f"{NODES}/{SECOND}"), "the second node has registered", 60)
        cluster.apply(kustomize(renderer, "plain"))
        bulk = pods.wait_running("bulk")
        path = os.pathsep.join((str(renderer), str(Path(sys.executable).parent), os.environ["PATH"]))
        plugin = ["env", f"PATH={path}", f"KUBECONFIG={node.server.access.kubeconfig}", "kubectl", "netqos"]

        def netqos(*arguments, code=0, namespace=kube.namespace):
            command = [
                *plugin,
                *arguments,
                *(["-n", namespace] if namespace else []),
                "--request-timeout=60s",
            ]
            done = run_tool(command, timeout_s=300, check=False)
            assert done.returncode == code, done.stdout + done.stderr
            return done.stdout

        first, other = json.loads(netqos("status", "--wait", "-o", "json"))["nodes"]
        assert (first["egress"]["total_bps"], other["node"]) == (200_000_000, SECOND)

        check_passes_between_two_nodes(netqos)  # first: beside the bypass, no egress level counts as enforced
        # This check mostly waits for its traffic, so it runs beside the remaining commands.
        bypassed = pool.submit(check_fails_where_shaping_is_bypassed, node, kube, netqos)
        [top] = json.loads(netqos("top", "pods", "bulk", "-o", "json"))["pods"]
        assert (top["name"], top["level"]) == ("bulk", "L2")
        an_override_is_set_and_ended(cluster, bulk, netqos)
        recommend_finds_prometheus_and_queries_it(node, bulk, netqos, tmp_path)
        assert cluster.ctl("record", "-", "--for=1s").count('{"recording":') == 1
        assert cluster.ask("record", "loop.jsonl", "--for=1s")["bytes"] > 0
        wait_until(
            lambda: "class-set-by-others" in str(cluster.client.get("/v1/status")),
            "the finding",
            180,
            pause_s=1,
        )
        the_bypass_is_in_the_status_and_the_bundle(node, netqos, tmp_path / "bundle.tar.gz")
        bypassed.result()
        probes = {"labelSelector": "app.kubernetes.io/name=netqos-check"}
        wait_until(lambda: not node.api.get(f"{CORE}/pods", **probes)["items"], "the pods are gone", 60)


def an_override_is_set_and_ended(cluster, bulk, netqos):
    override = json.loads(netqos("limit", "bulk", "--egress=10M", "--reason=a $test", "-o", "json"))
    assert (override["reason"], override["self_reported_user"]) == ("a $test", "admin")
    assert "egress limit 10 Mbit" in netqos("explain", "pod/bulk")
    assert "override ended" in netqos("limit", bulk.full_name, "--delete")
    assert cluster.ask("limits")["overrides"] == []


def recommend_finds_prometheus_and_queries_it(node, bulk, netqos, folder):
    """Prometheus runs in the pod's network namespace, so that it is the Service's endpoint."""
    prometheus = needed("Prometheus", lambda: debian.program("prometheus"))
    with ExitStack() as stack:
        with bulk.inside.entered():
            history = stack.enter_context(backfilled(prometheus, folder, scrape_s=60, host=bulk.address))
            history.pod(bulk.namespace, "bulk", ("Pod", "bulk"), egress=lambda _age_s: 2e6, days=(0.1, None))
        namespace = f"{CORE}/namespaces/{bulk.namespace}"
        spec = {
            "clusterIP": "None",
            "selector": BULK,
            "ports": [{"name": "web", "port": 9090, "targetPort": history.port}],
        }
        node.api.create(f"{namespace}/services", {"metadata": {"name": "prometheus-operated"}, "spec": spec})
        endpoints = f"{namespace}/endpoints/prometheus-operated"
        wait_until(lambda: "subsets" in node.api.get(endpoints), "the Service has an endpoint", 60)
        out = netqos("recommend", "--window=2h", "--no-headers")
    assert out.split()[:8] == ["pod/bulk", "egress", "2M", "2M", "-", "-", "3M", "set"]


def verdicts(result):
    return {
        (measurement["step"], measurement["direction"]): measurement["verdict"]
        for measurement in result["measurements"]
    }


def check_passes_between_two_nodes(netqos):
    [result] = json.loads(netqos("check", "-o", "json", namespace=""))["nodes"]
    assert result["receiver"] == f"node {SECOND}"
    assert list(verdicts(result).values()) == ["ok"] * 2 + ["holds"] * 4
    levels = [(row["level"], row["verdict"]) for row in result["levels"]]
    assert levels == [("L1", "counted")] * 2 + [("L2", "counted")] * 2, result


def check_fails_where_shaping_is_bypassed(node, kube, netqos):
    restricted = {"pod-security.kubernetes.io/enforce": "restricted"}
    node.api.patch(f"{CORE}/namespaces/{kube.namespace}", {"metadata": {"labels": restricted}})
    node.node.run(["nft", "-f", "-"], text=BYPASS)
    address = f"{node.wire.address}:{BYPASSED_PORT}"
    listen = [sys.executable, "-m", "netqos.cli.kubectl.main", "receiver", f"--listen={address}"]
    with node.wire.popen(listen) as receiver:
        try:
            wait_until(lambda: address in node.wire.run(["ss", "-ltn"]).stdout, "the receiver listens", 60)
            [result] = json.loads(netqos("check", f"--receiver={address}", "-o", "json", code=1))["nodes"]
        finally:
            receiver.kill()
    failed = {key for key, verdict in verdicts(result).items() if verdict == "exceeded"}
    assert failed == {("limit", "egress"), ("live change", "egress")}


def the_bypass_is_in_the_status_and_the_bundle(node, netqos, file):
    out = netqos("status", "--wait", "--timeout=1s", code=1)
    assert f"error class-set-by-others on 1 node ({node.name})" in out
    assert json.loads(netqos("bundle", node.name, f"--file={file}", "-o", "json"))["missing"] == {}
    with tarfile.open(file) as archive:

        def read(name):
            return archive.extractfile(f"netqos-bundle/nodes/{node.name}/{name}").read().decode()

        assert "in table ip bypass" in read("report.html")
        assert "class-set-by-others" in read("netqosd.log")
        assert "passed unshaped since" in read("doctor.txt")
