"""`helm upgrade` and `helm uninstall` on three real nodes, of which one has a stopped kubelet."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime

import pytest

from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.controllers import WEBHOOKS
from testbed.environment import ROOT
from testbed.manifests import CHART
from testbed.node.cluster import DAEMONSET, NAMESPACE, Cluster
from testbed.node.peers import peers_behind_line
from testbed.node.reachable import reachable_node
from testbed.node.real_node import wait_until

CONTROLLERS = ("deployment", "replicaset", "endpoint", "endpointslice", "nodelifecycle")
DEADLINE_S = 240
LIVE = {"worker-1", "worker-2"}
DEAD = "worker-3"
ALL = {*LIVE, DEAD}
HOSTNAME = "kubernetes.io/hostname"
ON_DEAD = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [DEAD]}]}
VALUES = {
    "config": {
        "backends": ["tc"],
        "policy": {"enable": True},
        "node": {"mode": "enforce", "bandwidth": {"tx": "1G", "rx": "1G"}},
    },
    "controller": {"enabled": True, "replicas": 1, "nodeSelector": {HOSTNAME: "worker-1"}},
    # A Job that may run on the dead node is bound to it.
    "affinity": {
        "nodeAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": ON_DEAD}]
        }
    },
}


class Fleet:
    def __init__(self, node, peers, helm):
        self.api = node.api
        self.kubectl = Cluster(node, CONTROLLERS).kubectl
        self.kubelet = peers[DEAD].kubelet
        self._namespaces = {node.name: node.node} | {name: peer.namespace for name, peer in peers.items()}
        self._helm = [helm, f"--kubeconfig={node.server.access.kubeconfig}", f"--namespace={NAMESPACE}"]

    @contextmanager
    def start_helm(self, *arguments):
        command = [*self._helm, *arguments, f"--timeout={DEADLINE_S}s"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as helm:
            try:
                yield helm
            finally:
                helm.kill()

    def helm(self, *arguments, code=0):
        with self.start_helm(*arguments) as helm:
            output, _ = helm.communicate()
        print(output)
        assert helm.returncode == code
        return output

    def upgrade(self, setting):
        self.helm("upgrade", "netqos", CHART, "--reset-then-reuse-values", f"--set={setting}")

    def shaped(self):
        command = ["tc", "qdisc", "show"]
        return {
            name for name, namespace in self._namespaces.items() if "htb" in namespace.run(command).stdout
        }

    def agents(self, selector="app.kubernetes.io/name=netqos"):
        pods = self.api.get(pods_path(NAMESPACE), labelSelector=selector)["items"]
        return {pod["spec"].get("nodeName"): pod for pod in pods}

    def upgraded(self):
        """Return the nodes on which the upgraded agent is Ready."""
        return {
            name
            for name, pod in self.agents("upgraded").items()
            for condition in pod["status"].get("conditions", ())
            if (condition["type"], condition["status"]) == ("Ready", "True")
        }

    def is_unreachable(self):
        taints = self.api.get(f"{NODES}/{DEAD}")["spec"].get("taints", ())
        return ("node.kubernetes.io/unreachable", "NoExecute") in {
            (taint["key"], taint["effect"]) for taint in taints
        }

    def renew_lease(self):
        """Keep Kubernetes from noticing the stopped kubelet, however slow this machine is."""
        lease = f"/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{DEAD}"
        self.api.patch(lease, {"spec": {"renewTime": datetime.now(UTC).isoformat(timespec="microseconds")}})


def wait(what, check):
    print(f"{what}: after {wait_until(check, what, DEADLINE_S, pause_s=1):.0f} s")


@pytest.fixture
def fleet(node_programs, image_archive, upstream_programs):
    with ExitStack() as stack:
        node = stack.enter_context(reachable_node(node_programs))
        peers = stack.enter_context(peers_behind_line(node, node_programs, 10**9))
        for member in (node, *peers.values()):
            member.containerd.import_image(image_archive)
        fleet = Fleet(node, peers, upstream_programs["helm4"])
        yield fleet
        # pytest shows this output only after a failure.
        print(fleet.kubectl("get", "events"), fleet.kubectl("get", "nodes,pods", "--output=wide"))


def upgrade_stalls_until_max_unavailable_is_raised(fleet):
    wait(
        "the dead node's agent is unavailable", lambda: fleet.api.get(DAEMONSET)["status"]["numberReady"] == 2
    )
    fleet.upgrade("podLabels.upgraded=yes")

    def is_observed():
        daemonset = fleet.api.get(DAEMONSET)
        return daemonset["status"]["observedGeneration"] == daemonset["metadata"]["generation"]

    wait("the DaemonSet controller has acted", is_observed)
    deleted = {name for name, pod in fleet.agents().items() if "deletionTimestamp" in pod["metadata"]}
    assert (deleted, fleet.agents("upgraded")) == ({DEAD}, {})
    fleet.upgrade("maxUnavailable=2")
    wait("the live nodes are upgraded", lambda: fleet.upgraded() == LIVE)
    fleet.upgrade("maxUnavailable=10%")


def uninstall_changes_nothing(fleet):
    """Return the arguments of the kubectl command that Helm prints."""
    generation = fleet.api.get(DAEMONSET)["metadata"]["generation"]
    output = fleet.helm("uninstall", "netqos", code=1)
    assert (fleet.api.get(DAEMONSET)["metadata"]["generation"], fleet.shaped()) == (generation, ALL)
    assert all(fleet.api.get(path)["webhooks"] for path in WEBHOOKS)
    return re.search(rf"kubectl (label node {DEAD} \S+=true --overwrite)", output)[1].split()


def agents_return_if_the_node_dies_unnoticed(fleet):
    fleet.kubelet.start()
    wait("the node is back", lambda: fleet.upgraded() == ALL)
    fleet.kubectl("taint", "node", DEAD, "no-jobs:NoExecute")
    fleet.kubelet.stop()

    def are_live_nodes_clean():
        fleet.renew_lease()
        return fleet.shaped() == {DEAD}

    with fleet.start_helm("uninstall", "netqos") as helm:
        wait("the live nodes are clean", are_live_nodes_clean)
        # The hook ends as after its timeout, but sooner.
        fleet.kubectl("delete", "pods", "--selector=job-name=netqos-cleanup")
        assert helm.wait() == 1
    wait("the agents shape again", lambda: fleet.upgraded() >= LIVE and fleet.shaped() == ALL)
    wait("the node is unreachable", fleet.is_unreachable)
    fleet.kubectl("taint", "node", DEAD, "no-jobs-")


def skipped_node_is_cleaned_as_the_manual_says(fleet, values):
    fleet.kubelet.start()
    wait("the node is back", lambda: not fleet.agents() and not fleet.is_unreachable())
    assert fleet.shaped() == {DEAD}
    manual = (ROOT / "docs/install/remove.md").read_text().replace("\\\n", "")
    settings = shlex.split(re.search(r"--set controller.enabled=false .*", manual)[0])
    fleet.kubectl("label", "node", DEAD, "netqos.koordinator.sh/skip-cleanup=false", "--overwrite")
    fleet.helm("install", "netqos", CHART, f"--values={values}", "--wait", *settings)
    assert fleet.agents().keys() == {DEAD}
    fleet.helm("uninstall", "netqos")
    assert not fleet.shaped()


@pytest.mark.serial
@pytest.mark.timeout(1200)
def test_upgrade_and_uninstall_have_a_way_past_a_dead_node(fleet, tmp_path):
    values = tmp_path / "values.json"
    values.write_text(json.dumps(VALUES))
    fleet.helm("install", "netqos", CHART, "--create-namespace", f"--values={values}", "--wait")
    wait("all nodes are shaped", lambda: fleet.shaped() == ALL)
    fleet.kubelet.stop()
    wait("the node is unreachable", fleet.is_unreachable)

    upgrade_stalls_until_max_unavailable_is_raised(fleet)
    skip_dead_node = uninstall_changes_nothing(fleet)
    agents_return_if_the_node_dies_unnoticed(fleet)

    fleet.kubectl(*skip_dead_node)
    fleet.helm("uninstall", "netqos")
    wait("the live nodes' pods are gone", lambda: fleet.agents().keys() == {DEAD})
    assert fleet.shaped() == {DEAD}
    skipped_node_is_cleaned_as_the_manual_says(fleet, values)
