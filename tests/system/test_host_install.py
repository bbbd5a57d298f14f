"""Run the documented host instructions as written, under a real systemd.

The machine has private namespaces, with its own uplink, /etc, /opt and /usr/local. It has no package index, so pip
finds the dependencies, but not netqos, on PYTHONPATH.
"""

import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from netqos.rig.processes import run_tool
from testbed.environment import ROOT
from testbed.waiting import wait_until
from tests.system.systemd_machine import Machine

pytestmark = [
    pytest.mark.kernel("veth", "htb", "nft", "tool:systemctl", "tool:nsenter"),
    pytest.mark.timeout(300),
]

PRIVATE_FOLDERS = """
mkdir /run/etc-upper /run/etc-work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc-upper,workdir=/run/etc-work /etc
rm -rf /etc/netqos /etc/systemd/system/netqosd.service* /etc/systemd/system/*/netqosd.service
mount -t tmpfs -o mode=755 tmpfs /opt
mount -t tmpfs -o mode=755 tmpfs /usr/local
mount --bind {dependencies} "$(mkdir /opt/dependencies && echo /opt/dependencies)"
mount --bind {packages} "$(mkdir /opt/packages && echo /opt/packages)"
"""
# PIP_NO_BUILD_ISOLATION=0 turns isolation off: pip reads the value as that of `build_isolation`.
ENVIRONMENT = """export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin PYTHONPATH=/opt/dependencies
export PIP_NO_INDEX=1 PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_BUILD_ISOLATION=0
"""
DROP_IN = """[Unit]
DefaultDependencies=no
[Service]
Environment=PYTHONPATH=/opt/dependencies
StandardOutput=null
StandardError=null
"""
# About 100 Mbit/s for at most a minute.
FLOOD = """import socket, time
sender = socket.socket(type=socket.SOCK_DGRAM)
for _ in range(6000):
    for _ in range(100):
        sender.sendto(bytes(1400), ("198.18.0.1", 9))
    time.sleep(0.01)
"""


def blocks(name):
    return re.findall(r"^```sh\n(.*?)^```", (ROOT / name).read_text(), re.MULTILINE | re.DOTALL)


def block(containing):
    scripts = blocks("docs/install/systemd.md") + blocks("docs/install/remove.md")
    (matching_script,) = (script for script in scripts if containing in script)
    return matching_script


def shell(machine, script, folder="/"):
    assert machine.pid(), "without the machine's namespaces, the script would change this host"
    inside = ["nsenter", f"--target={machine.pid()}", "--mount", "--pid", "--uts", "--ipc", "--net"]
    return run_tool([*inside, "bash", "-ec", f"cd {folder}\n{ENVIRONMENT}{script}"], timeout_s=240).stdout


@pytest.fixture
def machine(tmp_path):
    packages, dependencies = Path(sysconfig.get_path("purelib")), tmp_path / "dependencies"
    dependencies.mkdir()
    for entry in packages.iterdir():
        if "netqos" not in entry.name:
            (dependencies / entry.name).symlink_to(f"/opt/packages/{entry.name}")
    made = Machine(tmp_path, "netqosd")
    (made.units / "netqosd.service").unlink()
    (made.units / "netqosd.service.d/test.conf").write_text(DROP_IN)
    try:
        made.boot()
    except PermissionError:
        pytest.skip("creating cgroups needs root or a delegated subtree")
    try:
        shell(made, PRIVATE_FOLDERS.format(dependencies=dependencies, packages=packages))
        yield made
    finally:
        made.halt()


def clone(folder):
    """Commit a copy of the working tree's sources, so that uncommitted changes are tested too."""
    for name in ("agent", "plugins"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, folder)
    for words in ("init -q", "add .", "-c user.name=test -c user.email=test@example.com commit -qm test"):
        subprocess.run(["git", "-C", str(folder), *words.split()], check=True)


def wheel(folder):
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(folder)]
    subprocess.run(command, cwd=ROOT, check=True, capture_output=True)


def test_the_readme_has_the_same_commands():
    assert blocks("README.md") == [block("git+file"), block("backup.service")]


def limit_a_job(machine):
    """Run a unit that floods the uplink, and return once the manual's commands hold it to its limit."""
    shell(machine, "ip neighbour replace 198.18.0.1 lladdr 02:00:00:00:00:01 dev up0")
    shell(machine, f"systemd-run --unit=backup --property=DefaultDependencies=no python3 -c '{FLOOD}'")
    shell(machine, block("backup.service"))
    wait_until(
        lambda: re.search(
            r"^backup +L2 +(4[5-9]|5[0-2])\S*M +50M ", shell(machine, "netqosctl top --count 2"), re.MULTILINE
        )
    )
    shell(machine, "systemctl stop backup")


@pytest.mark.parametrize(("prepare", "word"), [(clone, "git+file"), (wheel, ".whl")], ids=["git", "wheel"])
def test_the_commands_install_enforce_and_remove(machine, tmp_path, prepare, word):
    source = tmp_path / "source"
    prepare(source)
    output = shell(machine, block(word), source)
    shutil.rmtree(source)
    assert "egress  total 1 Gbit/s (file) on up0" in output
    assert machine.qdisc() == "qdisc htb 4e51: root"
    assert machine.status()["directions"]["tx"]["enforced_by"] == ["tc"]
    assert shell(machine, "/opt/netqos/bin/python -c 'import netqos; print(netqos.__file__)'").startswith(
        "/opt/netqos/"
    )
    shell(machine, "systemctl is-enabled netqosd; test -s /usr/local/share/man/man8/netqosd.8")
    limit_a_job(machine)

    shell(machine, block("netqosctl cleanup"))
    assert "htb" not in machine.qdisc()
    assert shell(machine, "find /usr/local /etc/systemd -name 'netqos*'") == ""
