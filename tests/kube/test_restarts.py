"""The sources follow an API server through a restart, a crash and restores of etcd.

It is one test, because every start of the server costs several seconds.
"""

from __future__ import annotations

import pytest

from netqos.kube.node_keys import BANDWIDTH_KEY
from testbed.apiserver.kube import Kube
from tests.kube.followed import Followed, checkpoints_in
from tests.kube.missed_changes import EGRESS, change, has_caught_up

RECONNECT_S = 60
"""A starting server returns errors, and the longer it takes, the longer the sources back off afterwards."""


def move_on(kube, followed):
    """Take the store far beyond the backup, so that a restored one does not reach these versions again."""
    for number in range(100):
        kube.annotate_node({"example.org/n": str(number), BANDWIDTH_KEY: "1G"})
    kube.delete_slo()
    change(kube)
    followed.ready(RECONNECT_S)
    followed.until(lambda: has_caught_up(followed) and followed.slo is None and followed.bandwidth == "1G")
    followed.ready()


def check_restore_is_detected(kube, followed):
    """After a restore, versions restart below the last one seen. A watch would stay silent, without a 410."""
    followed.ready(RECONNECT_S)
    followed.until(lambda: list(followed.pods) == ["web"] and followed.slo is not None, 10)
    followed.until(lambda: followed.bandwidth is None, 10)
    assert followed.pods["web"].annotations == {EGRESS: "10M"}
    kube.annotate_pod("web", {EGRESS: "30M"})
    followed.until(lambda: followed.pods["web"].annotations == {EGRESS: "30M"})
    followed.ready()


@pytest.mark.timeout(360)
@pytest.mark.serial
def test_a_restart_and_restores_after_a_shutdown_and_after_a_crash(start_apiserver, follow, tmp_path):
    server = start_apiserver()
    kube, kubeconfig = Kube(server.admin, "restarts"), server.access.kubeconfig
    kube.create_pod("web", ips=["10.88.0.1"], annotations={EGRESS: "10M"})
    kube.create_slo({"networkQOSStrategy": {"enable": True}})
    followed = follow(server, kube.node).ready()

    backup = server.back_up()  # restarts the server
    move_on(kube, followed)
    with Followed(kubeconfig, kube.node, checkpoints=checkpoints_in(tmp_path)) as stopped:
        stopped.ready(60).until(lambda: "late" in stopped.pods)
        stopped.sources.save(at_end=True)

    server.go_back(backup)
    assert server.revision() < int(checkpoints_in(tmp_path).versions(["pods"])["pods"])
    check_restore_is_detected(kube, followed)
    # This agent was stopped during the restore.
    with Followed(kubeconfig, kube.node, checkpoints=checkpoints_in(tmp_path)) as restarted:
        restarted.ready(60).until(lambda: list(restarted.pods) == ["web"], 30)

    move_on(kube, followed)
    server.kill()
    followed.until(lambda: set(followed.freshness().values()) == {"stale"})
    assert set(followed.pods) == {"web", "late"}
    server.go_back(backup)
    check_restore_is_detected(kube, followed)
