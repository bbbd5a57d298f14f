"""The daemon honours the environment variables that the DaemonSet sets."""

from __future__ import annotations

import time

import pytest

from netqos.rig.daemon import Daemon, DaemonFailed
from netqos.rig.node import Rig
from testbed.waiting import DEADLINE_S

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
