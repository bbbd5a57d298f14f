"""The way back from `policy.batchPods` to 0.8.0, with the state folder that this version wrote."""

import pytest

from netqos.koordinator.annotations import L2_NOT_GRANTED
from testbed.waiting import wait_until
from tests.compat.release import BEFORE_BATCH_PODS
from tests.kube.kubenode import EGRESS, following, fresh

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf")

REQUESTS = {"containers": [{"name": "main", "image": "none", "resources": {"requests": {"cpu": "1"}}}]}
JOBS = {"matchExpressions": [{"key": "job-name", "operator": "Exists"}]}


def level_and_limit(node):
    wait_until(node.pods)
    pod = node.pods()["backup"]
    return pod["level"], pod["limits"]["egress"]["bps"]


def test_0_8_0_reads_the_state_folder_once_the_key_is_removed(kube, apiserver, make_proxy, tmp_path):
    released = BEFORE_BATCH_PODS.unpack(tmp_path / "release")
    kube.create_pod(
        "backup", ips=["10.99.0.1"], labels={"job-name": "a"}, annotations={EGRESS: "40M"}, spec=REQUESTS
    )
    kube.create_pod("exempt", ips=["10.99.0.2"], annotations={L2_NOT_GRANTED: "true"}, spec=REQUESTS)
    with following(kube, make_proxy(apiserver)) as node:
        daemon = node.daemon
        with_key = {**node.document, "policy": {"enable": True, "batchPods": [JOBS]}}
        daemon.configure(with_key)
        daemon.start()
        wait_until(lambda: fresh(node) and level_and_limit(node) == ("L2", 40_000_000))
        # From here on, only the saved last good value gives the limit.
        kube.annotate_pod("backup", {EGRESS: "fast"})
        wait_until(lambda: node.pods()["backup"]["findings"])
        assert daemon.stop() == 0
        node.proxy.refuse()

        refused = node.rig.node.run(
            ["env", *map("=".join, released.items()), *daemon.command], check=False, timeout_s=120
        )
        assert (refused.returncode, "batchPods" in refused.stderr) == (5, True), refused

        daemon.configure(node.document)
        assert daemon.start(env=released)["version"] == "0.8.0"
        assert level_and_limit(node) == ("L1", 40_000_000)
        node.proxy.restore()
        wait_until(lambda: fresh(node))
        assert node.pods()["exempt"]["findings"] == []
        assert daemon.stop() == 0
        assert list(daemon.paths.state.rglob("*.set-aside")) == []

        daemon.configure(with_key)
        daemon.start()
        wait_until(lambda: level_and_limit(node) == ("L2", 40_000_000))
