"""The DaemonSet's capabilities and seccomp profile suffice to load the fail-open ingress classifier."""

from __future__ import annotations

import os
import signal

import pytest

from netqos_tc.model.handles import IFB_NAME
from testbed.waiting import wait_until


@pytest.mark.timeout(300)
def test_pod_stays_reachable_when_ifb_is_deleted_and_daemon_is_frozen(deployed, pair):
    host, pod = deployed.node.node, pair["quiet"]

    def has_ifb():
        return IFB_NAME in host.run(["ip", "-brief", "link"]).stdout

    def is_pod_classified():
        return pod.address in host.run(["nft", "list", "table", "inet", "netqos"]).stdout

    wait_until(lambda: has_ifb() and is_pod_classified(), 60)
    assert "no-program" not in {finding["code"] for finding in deployed.client.get("/v1/status")["findings"]}
    daemon = deployed.pid()
    os.kill(daemon, signal.SIGSTOP)
    try:
        host.run(["ip", "link", "delete", IFB_NAME])
        pair.wire.run(["busybox", "ping", "-c", "1", "-W", "5", pod.address])
        assert not has_ifb()
    finally:
        os.kill(daemon, signal.SIGCONT)
    wait_until(has_ifb, 60)
