"""Killing a node's owner leaves no processes, and the next start or stop removes the rest."""

from __future__ import annotations

import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from netqos.rig.namespaces import sweep
from testbed.environment import ROOT
from testbed.node.branches import sweep_branches
from testbed.node.programs import NodePrograms
from testbed.node.real_node import wait_until
from tests.node.remains import descendants, leftovers, live_processes

_OWNER = """
import signal
from testbed.apiserver.kube import Kube
from testbed.node.load import RX, TX, Load
from testbed.node.pods import Pods
from testbed.node.programs import find_node_programs
from testbed.node.real_node import RealNode

with RealNode(find_node_programs()) as node:
    pods = Pods(node, Kube(node.api, "held", node=node.name))
    pods.start("busy")
    load = Load(pods)
    load.start(["busy"], [TX, RX])
    pods.place("busy").popen(["iperf3", "--server"])  # in a namespace that no sweep finds
    print("ready", flush=True)
    signal.pause()
"""
_PARAMETERS = ("vm/overcommit_memory", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys")


@pytest.mark.timeout(240)
def test_killed_owner_leaves_no_processes_and_sweep_removes_the_rest(node_programs: NodePrograms) -> None:
    before = parameters(), mounts()
    command = [sys.executable, "-c", _OWNER]
    owner = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    assert owner.stdout is not None
    assert owner.stdout.readline() == "ready\n"
    assert (parameters(), mounts()) == before
    children = descendants(owner.pid)
    assert len(children) > 12
    owner.send_signal(signal.SIGKILL)
    owner.communicate()
    wait_until(lambda: children.isdisjoint(dict(live_processes())), "no process is left", 20)
    sweep()
    sweep_branches()
    assert leftovers(owner.pid) == []
    assert (parameters(), mounts()) == before


def parameters() -> list[str]:
    return [Path("/proc/sys", name).read_text(encoding="ascii") for name in _PARAMETERS]


def mounts() -> list[str]:
    """Return the mount points, except namespaces and temporary directories, which other tests create concurrently."""
    lines = Path("/proc/self/mountinfo").read_text(encoding="utf-8").splitlines()
    places = [line.split()[4] for line in lines]
    return sorted(
        place for place in places if "/netns" not in place and not place.startswith(tempfile.gettempdir())
    )
