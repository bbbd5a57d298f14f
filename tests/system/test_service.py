"""Run the shipped unit with netqosd under a real systemd, in private namespaces and a private cgroup."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from netqos.rig.daemon import replace_text
from testbed.waiting import wait_until
from tests.system.systemd_machine import Machine

CONFIG = "node: {bandwidth: {tx: 100M, rx: 100M}}\npolicy: {enable: true}\n"


@pytest.fixture
def machine(tmp_path: Path, require_kernel: Callable[..., None]) -> Iterator[Machine]:
    require_kernel("veth", "htb", "nft", "tool:systemctl", "tool:nsenter")
    made = Machine(tmp_path, str(Path(sys.executable).with_name("netqosd")))
    try:
        made.boot()
    except PermissionError:
        pytest.skip("creating cgroups needs root or a delegated subtree")
    try:
        yield made
    finally:
        made.halt()


def test_start_reload_crash_watchdog_and_stop(machine: Machine) -> None:
    config = machine.etc / "netqos.yaml"
    config.write_text(CONFIG)
    machine.systemctl("start", "netqosd")  # returns once the daemon reports readiness
    assert (machine.show("SubState"), machine.show("StatusText")) == ("running", "enforcing")
    assert machine.qdisc() == "qdisc htb 4e51: root"
    assert machine.run("stat", "-c", "%a", *FOLDERS).split() == list(FOLDERS.values())

    replace_text(config, CONFIG.replace("100M", "50M"))
    machine.systemctl("reload", "netqosd")
    wait_until(lambda: machine.status()["directions"]["tx"]["total_bps"] == 50_000_000)
    wait_until(lambda: machine.show("SubState") == "running")

    # A short watchdog also kills a daemon that a busy machine delays, so it applies only from the next start.
    (machine.etc / "watchdog.conf").write_text("[Service]\nWatchdogSec=3\n")
    machine.run("cp", str(machine.etc / "watchdog.conf"), "/run/systemd/system/netqosd.service.d/")
    machine.systemctl("daemon-reload")
    machine.systemctl("kill", "--signal=KILL", "netqosd")
    assert machine.qdisc() == "qdisc htb 4e51: root"
    wait_until(lambda: machine.show("NRestarts") == "1" and machine.show("SubState") == "running")

    hanging = int(machine.show("MainPID"))
    machine.systemctl("kill", "--signal=STOP", "netqosd")
    wait_until(lambda: machine.show("NRestarts") == "2" and machine.show("SubState") == "running")
    assert int(machine.show("MainPID")) != hanging

    machine.systemctl("stop", "netqosd")
    assert (machine.show("SubState"), machine.show("Result")) == ("dead", "success")
    assert machine.qdisc() == "qdisc htb 4e51: root"


FOLDERS = {
    "/run/netqos": "755",
    "/run/netqos/netqosd.sock": "660",
    "/run/koordinator/net": "755",
    "/run/koordinator/net/node": "644",
    "/var/lib/netqos": "700",
}


def test_invalid_configuration_causes_no_restart_loop(machine: Machine) -> None:
    config = machine.etc / "netqos.yaml"
    config.write_text("nonsense: 1\n")
    machine.systemctl("start", "netqosd")
    assert (machine.show("ExecMainStatus"), machine.show("SubState"), machine.show("NRestarts")) == (
        "5",
        "failed",
        "0",
    )
    config.write_text(CONFIG)
    machine.systemctl("start", "netqosd")
    assert machine.show("SubState") == "running"
    replace_text(config, "nonsense: 1\n")
    machine.systemctl("restart", "netqosd")
    assert machine.show("SubState") == "running"  # with the last good configuration
    assert machine.status()["sources"]["file"]["state"] == "stale"


@pytest.mark.kernel("bpf")
def test_the_ebpf_backend_runs_in_the_unit_and_keeps_its_pins_across_a_crash(machine: Machine) -> None:
    def backend() -> Any:
        return machine.status()["backends"]["ebpf"]

    def pins() -> list[str]:
        return sorted(
            machine.run("find", "/sys/fs/bpf/netqos", "-type", "f", "-printf", r"%i %f\n").splitlines()
        )

    config = machine.etc / "netqos.yaml"
    config.write_text(CONFIG + "backends: [ebpf]\n")
    machine.systemctl("start", "netqosd")
    wait_until(lambda: backend()["state"] == "ok")
    assert machine.show("CapabilityBoundingSet").split() == ["cap_net_admin", "cap_perfmon", "cap_bpf"]
    assert [finding for finding in backend()["findings"] if finding["code"].startswith("ebpf-")] == []
    before = pins()
    assert any(pin.endswith("nq_slots") for pin in before)

    machine.systemctl("kill", "--signal=KILL", "netqosd")
    wait_until(lambda: machine.show("NRestarts") == "1" and machine.show("SubState") == "running")
    assert backend()["state"] == "ok"
    assert pins() == before

    replace_text(config, CONFIG)
    wait_until(lambda: set(machine.status()["backends"]) == {"tc", "files"})
    assert pins() == []
    # tc takes over the root qdisc after ebpf has left the status.
    wait_until(lambda: machine.qdisc() == "qdisc htb 4e51: root")
