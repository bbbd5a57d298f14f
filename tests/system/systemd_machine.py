"""A real systemd in namespaces of its own."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from contextlib import suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from netqos.host.cgroups.lookup import Cgroups
from netqos.rig.processes import run_tool
from testbed.environment import ROOT
from testbed.waiting import wait_until

SYSTEMD = Path("/lib/systemd/systemd")
# A minimal boot: mount the file systems, create a network with a default route, and start systemd.
BOOT = """
set -e
echo $$ > "$1/cgroup.procs"
exec unshare --mount --pid --fork --kill-child --uts --ipc --net --cgroup sh -ec '
    mount --make-rprivate /
    mount -t proc proc /proc
    mount -t sysfs sysfs /sys
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount -t bpf bpf /sys/fs/bpf || true
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /var/lib
    mkdir -p /run/systemd/system
    cp -r "$1"/. /run/systemd/system/
    ip link set lo up
    ip link add up0 type veth peer name far0
    ip link set up0 up
    ip link set far0 up
    ip addr add 198.18.0.2/24 dev up0
    ip route add default via 198.18.0.1
    export container=test
    exec "$2" --system --unit=test.target --log-target=null --show-status=0
' sh "$2" "$3"
"""
TARGET = "[Unit]\nDefaultDependencies=no\nAllowIsolate=yes\n"


class Machine:
    """A systemd instance with the netqosd unit installed but not started."""

    def __init__(self, folder: Path, program: str) -> None:
        tree = Cgroups().hierarchy.tree
        assert tree is not None
        self.cgroup = tree / f"netqos-test-{os.getpid()}"
        self.units = folder / "units"
        self.etc = folder / "etc"
        self.etc.mkdir()
        drop_in = self.units / "netqosd.service.d/test.conf"
        drop_in.parent.mkdir(parents=True)
        drop_in.write_text(_drop_in(f"{program} --config {self.etc}/netqos.yaml"))
        (self.units / "test.target").write_text(TARGET)
        (self.units / "netqosd.service").write_bytes((ROOT / "systemd/netqosd.service").read_bytes())

    def boot(self) -> None:
        self.cgroup.mkdir()
        self.process = subprocess.Popen(
            ["sh", "-c", BOOT, "sh", str(self.cgroup), str(self.units), str(SYSTEMD)], start_new_session=True
        )
        wait_until(lambda: self.systemctl("is-active", "test.target").strip() == "active")

    def halt(self) -> None:
        if self.cgroup.is_dir():
            (self.cgroup / "cgroup.kill").write_text("1")
            self.process.wait(10)
            wait_until(lambda: _remove_tree(self.cgroup))

    def pid(self) -> str:
        """Return systemd's PID in the test's namespace, or an empty string if it is not running."""
        with suppress(OSError):
            return Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().strip()
        return ""

    def run(self, *argv: str) -> str:
        """Run a program inside the machine and return its output, ignoring the exit status."""
        if not (pid := self.pid()):
            return ""
        inside = ["nsenter", f"--target={pid}", "--mount", "--pid", "--uts", "--ipc", "--net"]
        return run_tool([*inside, *argv], check=False).stdout

    def systemctl(self, *argv: str) -> str:
        return self.run("systemctl", *argv)

    def show(self, name: str) -> str:
        return self.systemctl("show", "--value", "--property", name, "netqosd").strip()

    def status(self) -> Any:
        connection = HTTPConnection("netqos", timeout=5)
        connection.sock = socket.socket(socket.AF_UNIX)
        with connection.sock:
            connection.sock.connect(f"/proc/{self.pid()}/root/run/netqos/netqosd.sock")
            connection.request("GET", "/v1/status")
            return json.loads(connection.getresponse().read())

    def qdisc(self) -> str:
        return self.run("tc", "qdisc", "show", "dev", "up0", "root").split(" refcnt")[0]


def _drop_in(command: str) -> str:
    """Build a drop-in that runs netqosd from the checkout and keeps the checkout visible to the service."""
    lines = [
        "[Unit]",
        "DefaultDependencies=no",
        "[Service]",
        "ExecStart=",
        f"ExecStart={command}",
    ]
    lines += ["RestartSec=0.1", "StandardOutput=null", "StandardError=null"]
    places = [str(Path(place).resolve()) for place in (ROOT, sys.prefix, sys.base_prefix)]
    if any(place.startswith(("/home/", "/root/", "/run/user/")) for place in places):
        lines += ["ProtectHome=no"]
    return "\n".join([*lines, "PrivateTmp=no"]) + "\n"  # the configuration is in the test's folder


def _remove_tree(path: Path) -> bool:
    for folder, _, _ in os.walk(path, topdown=False):
        with suppress(OSError):
            Path(folder).rmdir()
    return not path.exists()
