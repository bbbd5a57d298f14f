"""A running daemon follows `policy.batchPods` and the pods' labels, also across a restart without the API server."""

import subprocess

import pytest

from netqos.rig.daemon import netqosctl
from testbed.waiting import wait_until
from tests.kube.kubenode import fresh

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf")


def select(node, *keys):
    selectors = [{"matchExpressions": [{"key": key, "operator": "Exists"}]} for key in keys]
    node.daemon.configure({**node.document, "policy": {"enable": True, "batchPods": selectors}})


def in_l2(node):
    return {name for name, pod in node.pods().items() if pod["level"] == "L2"}


@pytest.fixture
def pods(node, kube):
    spec = {"containers": [{"name": "main", "image": "none", "resources": {"requests": {"cpu": "1"}}}]}
    labels = {
        "web": {"owner": "alice"},
        "backup": {"job-name": "backup"},
        "spark": {"spark-role": "executor"},
    }
    for number, name in enumerate(labels, 1):
        kube.create_pod(name, ips=[f"10.99.0.{number}"], labels=labels[name], spec=spec)


def test_running_pods_follow_the_selectors_and_their_labels(node, kube, pods):
    node.daemon.start()
    wait_until(lambda: fresh(node) and len(node.pods()) == 3)
    assert in_l2(node) == set()
    log_at_start = node.daemon.paths.log.read_text()

    select(node, "job-name")
    wait_until(lambda: in_l2(node) == {"backup"}, timeout_s=30)  # long before a periodic list
    explained = subprocess.check_output(
        netqosctl(node.daemon, ["explain", f"{kube.namespace}/backup"]), text=True
    )
    assert "level L2 from policy.batchPods (job-name)" in explained

    kube.label_pod("web", {"job-name": "web"})
    kube.label_pod("backup", {"job-name": None})
    wait_until(lambda: in_l2(node) == {"web"})

    select(node, "spark-role")
    wait_until(lambda: in_l2(node) == {"spark"}, timeout_s=30)
    assert node.daemon.stop() == 0
    assert "source-away" not in node.daemon.paths.log.read_text().removeprefix(log_at_start)
    saved = (node.daemon.paths.state / "pods.json").read_text()
    assert ("executor" in saved, "job-name" in saved, "alice" in saved) == (True, False, False)


def test_levels_survive_a_restart_without_the_api_server_even_with_other_selectors(node, pods):
    select(node, "job-name")
    node.daemon.start()
    wait_until(lambda: fresh(node) and in_l2(node) == {"backup"})
    node.proxy.refuse()
    for key in ("job-name", "spark-role", "spark-role"):
        assert node.daemon.stop() == 0
        select(node, key)
        node.daemon.start()
        wait_until(lambda: len(node.pods()) == 3)
        assert in_l2(node) == {"backup"}
    node.proxy.restore()
    wait_until(lambda: in_l2(node) == {"spark"})
