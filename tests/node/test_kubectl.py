"""kubectl netqos through pods/exec, against the installed agent."""

import json
import os
import sys
from pathlib import Path

import pytest

from netqos.rig.processes import run_tool
from tests.apiserver.kube import Kube
from tests.kube.manifests import kustomize
from tests.node.cluster import Cluster
from tests.node.pods import Pods
from tests.node.reachable import reachable_node


@pytest.mark.timeout(600)
def test_status_top_limit_and_explain_reach_the_agent(node_programs, image_archive, renderer):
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

        def netqos(*arguments):
            command = [*plugin, *arguments, "-n", kube.namespace, "--request-timeout=60s"]
            return run_tool(command, timeout_s=120).stdout

        [row] = json.loads(netqos("status", "-o", "json"))["nodes"]
        assert row["egress"]["total_bps"] == 200_000_000
        [bulk] = json.loads(netqos("top", "-o", "json"))["pods"]
        assert (bulk["name"], bulk["level"]) == ("bulk", "L2")
        override = json.loads(netqos("limit", "bulk", "--egress=10M", "--reason=a $test", "-o", "json"))
        assert (override["reason"], override["self_reported_user"]) == ("a $test", "admin")
        assert "egress limit 10 Mbit" in netqos("explain", "pod/bulk")
        assert "override ended" in netqos("limit", f"{kube.namespace}/bulk", "--delete")
        assert cluster.ask("limits")["overrides"] == []
