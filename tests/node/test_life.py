"""netqos through node failures: OOM kill, kubelet and runtime restarts, and an API server outage."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from testbed.apiserver.client import Document
from testbed.manifests import kustomize, with_component
from testbed.node.branches import hierarchies
from testbed.node.cluster import Cluster
from testbed.node.pod_image import NAME
from testbed.node.pods import Pods
from testbed.node.real_node import wait_until
from tests.losses import assert_no_loss

MANIFEST = "/etc/kubernetes/manifests/static.json"

_HOG = """
import sys
with open(sys.argv[2] + "/cgroup.procs", "w") as file:
    file.write("0")
b"x" * int(sys.argv[1])
"""


def memory_cgroup(pid: int) -> Path:
    """Return the directory of a process's memory cgroup."""
    lines = [
        line.split(":", 2) for line in Path(f"/proc/{pid}/cgroup").read_text(encoding="utf-8").splitlines()
    ]
    places = {hierarchy.options: hierarchy.path for hierarchy in hierarchies()}
    for controllers in ("memory", ""):
        for _, named, path in lines:
            if named == controllers and controllers in places:
                return Path(f"{places[controllers]}{path}")
    raise LookupError(f"no memory cgroup of process {pid}")


def oom_kill(pid: int) -> None:
    """Allocate memory in a process's cgroup until the kernel OOM-kills the process."""
    folder = memory_cgroup(pid)
    limit = next(path for name in ("memory.limit_in_bytes", "memory.max") if (path := folder / name).exists())
    amount = int(limit.read_text(encoding="ascii")) - (32 << 20)
    Path(f"/proc/{pid}/oom_score_adj").write_text("1000", encoding="ascii")  # kill it, not the allocator
    subprocess.run([sys.executable, "-c", _HOG, str(amount), str(folder)], check=False, timeout=30)


@pytest.fixture
def _new_pod_afterwards(deployed: Cluster) -> Iterator[None]:
    """Replace the daemon's pod afterwards, so that later tests see a restart count of 0."""
    yield
    deployed.kubectl("rollout", "restart", "daemonset/netqos")
    deployed.wait_rolled_out()


@pytest.mark.timeout(300)
@pytest.mark.usefixtures("_new_pod_afterwards")
def test_oom_killed_daemon_restarts_without_packet_loss(deployed: Cluster, pods: Pods) -> None:
    before, old = deployed.classes(), deployed.container()
    with assert_no_loss(pods["quiet"].inside, pods.wire):
        oom_kill(deployed.pid())
        wait_until(
            lambda: deployed.container() != old and deployed.is_ready(), "the daemon is ready again", 60
        )
    (status,) = deployed.pod()["status"]["containerStatuses"]
    assert status["lastState"]["terminated"]["exitCode"] == 128 + signal.SIGKILL
    assert deployed.classes() == before


@pytest.mark.timeout(300)
def test_daemon_survives_a_restart_of_node_services(deployed: Cluster, pods: Pods) -> None:
    before, old = deployed.classes(), deployed.pid()
    with assert_no_loss(pods["quiet"].inside, pods.wire):
        deployed.node.containerd.restart()
        deployed.node.kubelet.restart()
        time.sleep(2)
    assert (deployed.classes(), deployed.pid()) == (before, old)
    pods.start("later", annotations={"koordinator.sh/egress-bandwidth": "12M"})
    wait_until(
        lambda: limit_of(deployed, pods["later"].full_name) == 12_000_000, "the new pod is limited", 20
    )


def limit_of(deployed: Cluster, pod: str) -> int:
    """Return a pod's egress limit in bits per second, or 0 if it has none."""
    pods = {
        f"{listed_pod['namespace']}/{listed_pod['name']}": listed_pod
        for listed_pod in deployed.client.get("/v1/pods")["pods"]
    }
    limit = pods.get(pod, {}).get("limits", {}).get("egress")
    return int(limit["bps"]) if limit else 0


def static_pod(name: str, limit: str) -> Document:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": "default",
            "annotations": {"koordinator.sh/egress-bandwidth": limit},
        },
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "containers": [
                {"name": "main", "image": NAME, "imagePullPolicy": "Never", "command": ["sleep", "1000000"]}
            ],
        },
    }


@pytest.fixture
def with_kubelet_source(deployed: Cluster, renderer: Path, tmp_path: Path) -> Iterator[Cluster]:
    """Deploy netqos with components/kubelet."""
    deployed.deploy(with_component(renderer, "plain", "kubelet", tmp_path))
    yield deployed
    deployed.deploy(kustomize(renderer, "plain"))


@pytest.mark.timeout(300)
def test_pod_started_during_an_api_server_outage_is_limited(with_kubelet_source: Cluster, pods: Pods) -> None:
    deployed = with_kubelet_source
    before = deployed.classes()
    manifest = deployed.node.machine.path(MANIFEST)
    deployed.node.server.stop()
    try:
        with assert_no_loss(pods["quiet"].inside, pods.wire):
            manifest.parent.mkdir(parents=True, exist_ok=True)
            manifest.write_text(json.dumps(static_pod("static", "13M")), encoding="utf-8")
            name = f"default/static-{deployed.node.name}"
            wait_until(lambda: limit_of(deployed, name) == 13_000_000, "the static pod is limited", 45)
            assert deployed.client.get("/v1/status")["sources"]["pods"]["state"] == "stale"
    finally:
        manifest.unlink(missing_ok=True)
        deployed.node.server.start()
    wait_until(deployed.is_ready, "its sources are fresh again", 60)
    wait_until(lambda: deployed.classes() == before, "the static pod is gone", 60)
