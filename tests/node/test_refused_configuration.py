"""A first `helm install` with values that only the agent can refuse, on a real node."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import pytest

from testbed.manifests import CHART
from testbed.node.cluster import NAMESPACE, Cluster
from testbed.node.reachable import reachable_node
from testbed.waiting import wait_until
from tests.tutorials import Shell

REFUSED = {"config.backends={absent}": "is not installed", "config.paths.socket=/absent/s": "status socket"}
"""Values, with a part of the agent's error."""


@pytest.mark.timeout(600)
def test_status_leads_to_the_cause_and_helm_uninstalls(node_programs, image_archive, renderer, tmp_path):
    path = os.pathsep.join((str(renderer), str(Path(sys.executable).parent), os.environ["PATH"]))
    with (
        reachable_node(node_programs) as node,
        Shell(
            HELM_CACHE_HOME=str(tmp_path), KUBECONFIG=str(node.server.access.kubeconfig), PATH=path
        ) as shell,
    ):
        node.containerd.import_image(image_archive)
        Cluster(node)

        def run(command, *, code=0):
            status, output = shell.run(f"{command} </dev/null")
            assert status == code, output
            return output

        def status_of_a_crashed_agent():
            output = run("kubectl netqos status", code=3)
            return output if "last exit code" in " ".join(output.split()) else ""

        for values, error in REFUSED.items():
            flags = f"-n {NAMESPACE} --create-namespace --set 'cleanup.timeoutSeconds=60,{values}'"
            run(f"helm install netqos {CHART} {flags}")
            wait_until(status_of_a_crashed_agent)
            (logs,) = re.findall(r"kubectl .*logs \S+", status_of_a_crashed_agent())
            wait_until(lambda logs=logs, error=error: error in shell.run(logs)[1])
            run(f"helm uninstall netqos -n {NAMESPACE} --wait")
            run(f"kubectl -n {NAMESPACE} wait --for=delete pod -l app.kubernetes.io/name=netqos")
