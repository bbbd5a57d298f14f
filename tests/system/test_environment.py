"""The daemon honours the environment variables that the DaemonSet sets."""

from __future__ import annotations

import time
from contextlib import closing
from http.client import HTTPConnection

import pytest

from netqos.rig.daemon import Daemon, DaemonFailed
from netqos.rig.node import Rig
from testbed.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.kernel("htb", "nft")


def listening(rig: Rig) -> set[str]:
    """Wait for a TCP listener on the node, and return the listening addresses as `ss` prints them."""
    end_s = time.monotonic() + DEADLINE_S
    while time.monotonic() < end_s:
        lines = rig.node.run(["ss", "--tcp", "--listening", "--numeric", "--no-header"]).stdout.splitlines()
        if lines:
            return {line.split()[3] for line in lines}
    return set()


def test_listen_variable_replaces_the_configured_metrics_address() -> None:
    with Rig(pods=()) as rig:
        rig.node.run(["ip", "link", "set", "lo", "up"])
        daemon = Daemon(rig, {"metrics": {"listen": "0.0.0.0:9469"}})
        daemon.start(env={"NETQOS_METRICS_LISTEN": "[127.0.0.7]:9470"})
        assert listening(rig) == {"127.0.0.7:9470"}


def test_invalid_variable_is_reported_and_prevents_startup() -> None:
    with Rig(pods=()) as rig:
        daemon = Daemon(rig, {"metrics": {"listen": "0.0.0.0:9469"}})
        with pytest.raises(DaemonFailed, match=r"(?s)with 5;.*NETQOS_METRICS_LISTEN"):
            daemon.start(env={"NETQOS_METRICS_LISTEN": "[]:9470"})


@pytest.mark.parametrize(
    ("is_local", "remote_status", "is_ipv6"),
    [("true", 403, False), ("true", 403, True), ("false", 200, False)],
)
def test_local_metrics_answer_only_the_node_and_the_probes_answer_everyone(is_local, remote_status, is_ipv6):
    def status(client, address, path):
        with client.entered(), closing(HTTPConnection(address, 9469, timeout=DEADLINE_S)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status

    with Rig(pods=("web",)) as rig:
        rig.node.run(["ip", "link", "set", "lo", "up"])
        address = rig.node.address6 if is_ipv6 else rig.node.address
        daemon = Daemon(rig, {"metrics": {"listen": "0.0.0.0:9469"}})
        daemon.start(env={"NETQOS_METRICS_LISTEN": f"[{address}]:9469", "NETQOS_METRICS_LOCAL": is_local})
        wait_until(lambda: len(listening(rig)) == (2 if is_local == "true" else 1))
        assert status(rig.node, address, "/metrics") == 200
        for client in (rig.wire, rig.pod("web")):
            assert [status(client, address, path) for path in ("/metrics", "/healthz")] == [
                remote_status,
                200,
            ]
        if is_local == "true":
            assert status(rig.node, "127.0.0.1", "/metrics") == 200


def test_a_misspelt_switch_for_local_metrics_prevents_startup():
    with Rig(pods=()) as rig, pytest.raises(DaemonFailed, match=r"(?s)with 5;.*NETQOS_METRICS_LOCAL"):
        Daemon(rig, {}).start(env={"NETQOS_METRICS_LOCAL": "ture"})
