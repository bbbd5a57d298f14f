"""The daemon stays up, and says why, when it cannot attach the window programs."""

import json
import sys
from pathlib import Path

import pytest

from bench.harness import crowd
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from testbed.waiting import wait_until
from tests.system.window_node import expect_low_window, node

pytestmark = pytest.mark.kernel("htb", "nft", "ifb", "tbf", "bpf", "tcx")

WITH_FAILING_DUMPS = """
import errno, pathlib, runpy
from netqos.host import pod_programs

class Clsact(pod_programs.Clsact):
    async def qdiscs(self):
        if pathlib.Path({flag!r}).exists():
            raise OSError(errno.ENOBUFS, "No buffer space available")
        return await super().qdiscs()

pod_programs.Clsact = Clsact
runpy.run_module("netqos.cli.daemon", run_name="__main__")
"""


class StartedBy(Daemon):
    start_command = ()

    @property
    def command(self):
        return [*self.start_command, "--config", str(self.paths.config)]


@pytest.fixture
def rig():
    with Rig(pods=(crowd.NAME,)) as built:
        yield built


def batch_pods(count):
    return crowd.config(crowd.workloads(count, level=lambda _number: Level.L2))


def daemon_with_open_files(rig, limits, pod_count):
    crowd.add_devices(rig, pod_count)
    daemon = StartedBy(rig, batch_pods(pod_count))
    daemon.start_command = ["prlimit", f"--nofile={limits}", sys.executable, "-m", "netqos.cli.daemon"]
    daemon.start(timeout_s=120)
    return daemon


def link_count(daemon):
    daemon.check()
    return sum(
        "bpf_link" in str(path.resolve()).replace("-", "_")
        for path in Path(f"/proc/{daemon.pid}/fd").iterdir()
    )


def logged(daemon, event):
    lines = daemon.paths.log.read_text(encoding="utf-8").splitlines()
    return [json.loads(line) for line in lines if f'"event": "{event}"' in line]


def windows(daemon):
    return daemon.client.get("/v1/status")["receive_windows"]


def test_520_pods_get_their_programs_under_the_soft_limit_of_containerd(rig):
    daemon = daemon_with_open_files(rig, "1024:4096", 520)
    wait_until(lambda: link_count(daemon) >= 2 * 520)
    assert daemon.client.get("/v1/node")["window_problems"] == []
    assert daemon.stop(timeout_s=120) == 0


def test_under_a_low_hard_limit_some_pods_go_without_and_the_daemon_says_so(rig):
    daemon = daemon_with_open_files(rig, "400:400", 200)
    wait_until(
        lambda: daemon.check() or "only 400 files" in str(daemon.client.get("/v1/node")["window_problems"])
    )
    (problem,) = daemon.client.get("/v1/node")["window_problems"]
    assert [line["problem"] for line in logged(daemon, "programs-not-attached")] == [problem]
    assert windows(daemon)["state"] != "active" or problem in windows(daemon)["reason"]
    assert 0 < link_count(daemon) < 200
    assert daemon.client.request("POST", "/v1/reconcile")["ok"]


def test_an_error_that_lasts_is_logged_and_shown_until_it_ends(rig, tmp_path):
    flag = tmp_path / "failing"
    crowd.add_devices(rig, 2)
    daemon = StartedBy(rig, crowd.config(crowd.workloads(2, level=(Level.L2, Level.L1).__getitem__)))
    daemon.start_command = [sys.executable, "-c", WITH_FAILING_DUMPS.format(flag=str(flag))]
    daemon.start(timeout_s=120)
    wait_until(lambda: link_count(daemon) == 2)
    flag.touch()
    daemon.configure(batch_pods(2))
    wait_until(lambda: windows(daemon)["state"] == "unavailable", timeout_s=60)
    assert "No buffer space" in windows(daemon)["reason"]
    findings = daemon.client.get("/v1/status")["findings"]
    assert ("monitor-failed", "monitor windows") in [(entry["code"], entry["subject"]) for entry in findings]
    assert [line["monitor"] for line in logged(daemon, "monitor-failed")] == ["windows"]
    flag.unlink()
    wait_until(lambda: link_count(daemon) == 4 and windows(daemon)["state"] != "unavailable")


def test_a_daemon_that_restores_on_exit_leaves_no_qdisc_behind_for_its_window_filters():
    with node("tc", "clsact", onExit="restore") as (rig, daemon):
        expect_low_window(rig.pod("job"), rig.wire, rig.wire.address)
        assert daemon.stop(timeout_s=60) == 0
        assert "clsact" not in rig.node.run(["tc", "qdisc", "show"]).stdout
