"""Host-network pods under cgroup v1, classified by net_cls.classid in a private hierarchy."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from netqos.rig.processes import run_tool

pytestmark = [pytest.mark.kernel("tool:unshare", "htb", "nft"), pytest.mark.serial]

PROGRAM = r"""
import asyncio
import json
import os
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from netqos.model.desired import NOTHING
from netqos.model.ids import CgroupPath
from netqos.model.levels import Level
from netqos.testing import states
from netqos.testing.filehosts import MemoryState
from netqos_tc.backend import TcBackend
from testbed.namespaces.tc_host import make_context

root = Path(sys.argv[1])
# Once it had a link-local address, up0 would send MLD reports and router solicitations through the host's leaf.
for command in ("link set lo up", "link add up0 type veth peer name far0", "link set up0 addrgenmode none",
                "link set up0 up", "link set far0 up",
                "addr add 198.18.0.2/24 dev up0", "neigh add 198.18.0.1 lladdr 02:00:00:00:00:01 dev up0"):
    subprocess.run(["ip", *command.split()], check=True)
subprocess.run(["mount", "-t", "tmpfs", "none", str(root)], check=True)
(root / "net_cls").mkdir()
mount = ["mount", "-t", "cgroup", "-o", "net_cls", "none", str(root / "net_cls")]
if subprocess.run(mount, check=False).returncode:
    print("null")
    raise SystemExit
tree = root / "net_cls/netqos-test"
managed, foreign, late = (tree / name for name in ("managed", "foreign", "late"))
for folder in (managed / "ctr", foreign, late):
    folder.mkdir(parents=True)
(foreign / "net_cls.classid").write_text("5")

def pod(name, folder):
    path = CgroupPath("/" + str(folder.relative_to(root / "net_cls")))
    return states.pod(f"ns/{name}", Level.L2, host_network=True, cgroup=path)

pods = [pod("managed", managed), pod("foreign", foreign), pod("gone", tree / "gone")]
uplink = states.uplink(index=socket.if_nametoindex("up0"), rx_bps=None)
node = states.node(pods, uplinks=(uplink,), rx=states.direction(None))
more = states.node([*pods, pod("late", late)], uplinks=(uplink,), rx=states.direction(None))
state = MemoryState()

def make():
    return TcBackend(replace(make_context(state), cgroup_root=root))

def read(folder):
    return int((folder / "net_cls.classid").read_text())

def send_from(folder, count, *, moves_late=False):
    if os.fork() == 0:
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM) if moves_late else None
        (folder / "cgroup.procs").write_text("0")
        sender = sender or socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        for _ in range(count):
            sender.sendto(b"x", ("198.18.0.1", 9))
        os._exit(0)
    assert os.wait()[1] == 0

def leaves():
    shown = subprocess.run(["tc", "-s", "class", "show", "dev", "up0"], capture_output=True, text=True, check=True)
    lines = shown.stdout.splitlines()
    sent = {line.split()[2]: int(lines[at + 1].split()[3]) for at, line in enumerate(lines) if line[:5] == "class"}
    pods = sorted(count for name, count in sent.items() if int(name.split(":")[1], 16) >= 0x1000)
    return pods, sent["4e51:10d"] + sent["4e51:10f"]

async def apply_state(backend, desired):
    plan = backend.plan(desired, await backend.observe())
    result = await backend.apply(plan)
    assert result.ok, result
    left = backend.plan(desired, await backend.observe()).operations
    assert not left, left
    return plan

async def main():
    report = {}
    backend = make()
    assert (await backend.probe()).available
    plan = await apply_state(backend, node)
    report["findings"] = [[finding.code, finding.subject] for finding in plan.findings]
    (managed / "new").mkdir()
    for folder, count in ((managed / "ctr", 3), (managed / "new", 4), (foreign, 11)):
        send_from(folder, count)
    send_from(managed, 5, moves_late=True)
    report["sent"] = leaves()
    number = read(managed)
    await backend.close()
    again = make()
    assert (await again.probe()).available
    report["restart"] = len(again.plan(node, await again.observe()).operations)
    await apply_state(again, more)
    report["kept"] = read(managed) == number and read(late) not in (0, number)
    report["untouched"] = await again.is_untouched()
    (managed / "net_cls.classid").write_text("0")
    report["touched"] = not await again.is_untouched()
    await apply_state(again, more)
    report["repaired"] = read(managed) == number
    await apply_state(again, node)
    report["left"] = read(late)
    await apply_state(again, NOTHING)
    report["cleaned"] = [read(group) for group in (managed, managed / "ctr", managed / "new", foreign)]
    await again.close()
    return report

try:
    print(json.dumps(asyncio.run(main())))
finally:
    for folder in (managed / "ctr", managed / "new", managed, foreign, late, tree):
        if folder.exists():
            folder.rmdir()
    subprocess.run(["umount", str(root / "net_cls")], check=True)
"""


def test_the_classid_is_written_and_a_foreign_classid_is_kept(tmp_path: Path) -> None:
    """Containers inherit the classid, a moved process takes its sockets along, and cleanup resets it to 0."""
    done = run_tool(["unshare", "--mount", "--net", sys.executable, "-c", PROGRAM, str(tmp_path)])
    reported = json.loads(done.stdout)
    if reported is None:
        pytest.skip(
            "net_cls cannot be mounted (CONFIG_CGROUP_NET_CLASSID), or is mounted with other controllers"
        )
    assert reported == {
        "findings": [["not-enforced-cgroup", "pod ns/foreign"], ["not-enforced-cgroup", "pod ns/gone"]],
        "sent": [[12], 11],
        "restart": 0,
        "kept": True,
        "untouched": True,
        "touched": True,
        "repaired": True,
        "left": 0,
        "cleaned": [0, 0, 0, 5],
    }
