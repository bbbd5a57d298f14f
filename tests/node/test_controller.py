"""The chart with the controller enabled, on a real node: install, admission, kubelet restarts and uninstall."""

from __future__ import annotations

import sys
from contextlib import ExitStack

import pytest

from netqos.cluster.model.keys import LOAD_ANNOTATION, MBPS, NAME, STARTUP_TAINT
from netqos.rig.namespaces import scratch_folder
from netqos.rig.processes import run_tool
from testbed.apiserver.client import ApiError
from testbed.apiserver.kube import NODES, Kube, pods_path
from testbed.cluster.controllers import WEBHOOKS
from testbed.cluster.objects import pod
from testbed.cluster.plane import POLICIES, PROJECTS
from testbed.environment import ROOT
from testbed.manifests import CHART
from testbed.node.cluster import NAMESPACE, Cluster
from testbed.node.pods import Pods
from testbed.node.real_node import RealNode, wait_until
from testbed.node.service_proxy import apiserver_flags

CONTROLLERS = ("deployment", "replicaset", "endpoint", "endpointslice")
VALUES = "controller.enabled=true,controller.expander.enabled=true,config.kubernetes.publishLoad=true"
DEADLINE_S = 180


@pytest.fixture
def own_cluster(node_programs, image_archive):
    with ExitStack() as stack:
        socket = stack.enter_context(scratch_folder("services")) / "proxy.sock"
        node = stack.enter_context(RealNode(node_programs, accounts=True, flags=apiserver_flags(socket)))
        command = ["env", f"--chdir={ROOT}", sys.executable, "-m", "testbed.node.service_proxy", str(socket)]
        proxy = stack.enter_context(node.node.popen(command))
        stack.callback(proxy.kill)
        node.containerd.import_image(image_archive)
        # Replaces the not-ready taint, which no controller here would lift. Only netqos-controller lifts this one.
        startup = {"key": STARTUP_TAINT, "effect": "NoSchedule"}
        node.api.patch(f"{NODES}/{node.name}", {"spec": {"taints": [startup]}})
        cluster = Cluster(node, CONTROLLERS)
        yield cluster
        # pytest shows this output only after a failure.
        print(cluster.kubectl("get", "events,pods"))
        for log in sorted(node.machine.path("/var/log/pods").glob(f"{NAMESPACE}_*/*/*.log")):
            print(log, log.read_text(encoding="utf-8", errors="replace")[-3000:], sep="\n")


@pytest.mark.timeout(900)
def test_the_charts_controller_serves_and_no_kubelet_restart_fails_a_pod(own_cluster, upstream_programs):
    cluster, node, api = own_cluster, own_cluster.node, own_cluster.node.api

    def helm(*arguments):
        access = (f"--kubeconfig={node.server.access.kubeconfig}", f"--namespace={NAMESPACE}")
        run_tool([str(upstream_programs["helm4"]), *access, *arguments], timeout_s=2 * DEADLINE_S)

    def create(collection, kind, spec):
        head = {"apiVersion": "netqos.koordinator.sh/v1alpha1", "kind": kind, "metadata": {"name": "default"}}
        api.create(collection, {**head, "spec": spec})

    def refuses_l0():
        try:
            api.create(pods_path(kube.namespace), pod("greedy", hostNetwork=True), dryRun="All")
        except ApiError as problem:
            return "denied the request" in str(problem)
        return False

    def offer():
        return api.get(f"{NODES}/{node.name}")["status"]["allocatable"].get(MBPS.tx)

    def states(*names):
        pod_statuses = [api.get(pods_path(kube.namespace, name))["status"] for name in names]
        return [
            (pod_status["phase"], [status["containerID"] for status in pod_status["containerStatuses"]])
            for pod_status in pod_statuses
        ]

    def restart_kubelet(witness):
        """Restart it, and wait for a new pod: the kubelet has then admitted the older ones again."""
        node.kubelet.restart()
        pods.start(witness)

    helm(
        "install",
        "netqos",
        str(CHART),
        "--create-namespace",
        f"--set={VALUES}",
        "--wait",
        f"--timeout={DEADLINE_S}s",
    )
    kube = Kube(api, "shop", node=node.name)
    cluster.wait_for_account(kube.namespace)
    pods = Pods(node, kube)
    create(PROJECTS, "NetworkProject", {"grants": {}})
    create(POLICIES, "NodeNetworkPolicy", {"nodeSLO": {"systemStrategy": {"totalNetworkBandwidth": "800M"}}})
    wait_until(refuses_l0, "the webhook refuses L0", DEADLINE_S)
    lease = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/{node.name}"
    wait_until(
        lambda: "800000000" in api.get(lease)["metadata"]["annotations"][LOAD_ANNOTATION],
        "the agent publishes the policy's capacity",
        DEADLINE_S,
    )
    wait_until(lambda: offer() == "800", "the node offers its capacity", DEADLINE_S)

    # The node is full, and then a raised limit takes the claims over its capacity.
    for name in ("first", "second"):
        pods.start(name, annotations={"koordinator.sh/egress-bandwidth": "400M"}, nodeName=None)
        (container,) = api.get(pods_path(kube.namespace, name))["spec"]["containers"]
        assert container["resources"]["requests"][MBPS.tx] == "400"
    kube.annotate_pod("first", {"koordinator.sh/egress-bandwidth": "700M"})
    before = states("first", "second")
    restart_kubelet("with-controller")
    assert (states("first", "second"), offer()) == (before, "800")

    selector = f"--selector=app.kubernetes.io/name={NAME}"
    restarts = cluster.kubectl("get", "pods", selector, "--output=jsonpath={..restartCount}")
    assert restarts.split() == ["0", "0"]
    cluster.kubectl("scale", f"deployment/{NAME}", "--replicas=0")
    wait_until(
        lambda: not cluster.kubectl("get", "pods", selector), "the controller is down", DEADLINE_S, pause_s=1
    )
    restart_kubelet("without-controller")
    assert (states("first", "second"), offer()) == (before, "800")

    helm("uninstall", "netqos")
    for path in WEBHOOKS:
        with pytest.raises(ApiError, match="404"):
            api.get(path)
    assert api.get(f"{PROJECTS}/default")["spec"]["grants"] == {"levels": ["l1", "l2"]}
    # The pods still request the resource, so the offer stays, without a limit: 10^9 Mbit/s.
    assert (states("first", "second"), offer()) == (before, "1G")
