"""The daemon survives a failure outside shaping, and never exits without saying why."""

import socket
import sys

import pytest

from netqos.host.lock import NAME
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, DaemonFailed, document
from netqos.rig.node import Rig
from testbed.waiting import eventually

pytestmark = pytest.mark.kernel("htb", "nft")


@pytest.fixture
def rig():
    with Rig(pods=("web",)) as rig:
        yield rig


def with_bug(rig, method):
    """Return a daemon in which a method divides by zero."""
    code = (
        "import sys, unittest.mock, netqos.cli.daemon\n"
        f"unittest.mock.patch({method!r}, lambda *_: 1 / 0).start()\n"
        "sys.exit(netqos.cli.daemon.main())"
    )

    class Faulty(Daemon):
        @property
        def command(self):
            return [sys.executable, "-c", code, "--config", str(self.paths.config)]

    return Faulty(rig, document(rig, {"web": Level.L1}))


def subjects(daemon, code):
    daemon.check()
    return [
        finding["subject"]
        for finding in daemon.client.get("/v1/status")["findings"]
        if finding["code"] == code
    ]


def test_a_taken_instance_lock_is_a_finding(rig):
    with rig.node.entered():
        holder = socket.socket(socket.AF_UNIX)
    with holder:
        holder.bind(NAME)
        daemon = Daemon(rig, document(rig, {"web": Level.L1}))
        assert daemon.start()["directions"]["tx"]["enforced_by"] == ["tc"]
        assert subjects(daemon, "claim-taken") == ["netqosd"]
        assert daemon.stop() == 0


def test_a_failing_monitor_is_a_finding(rig):
    daemon = with_bug(rig, "netqos.runtime.monitors.usage.UsageMonitor.check")
    daemon.start()
    assert eventually(lambda: subjects(daemon, "monitor-failed") == ["monitor usage"])
    assert daemon.stop() == 0
    assert "Traceback" in daemon.log_end(100)


def test_an_exception_before_the_tasks_start_is_logged(rig):
    daemon = with_bug(rig, "netqos.runtime.inputs.host_facts.HostFacts.read")
    with pytest.raises(DaemonFailed, match="ended with 1"):
        daemon.start()
    assert "ZeroDivisionError" in daemon.log_end()
