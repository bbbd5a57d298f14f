"""Detecting a process's network namespace without ptrace access."""

from __future__ import annotations

import os
import sys
import time

import pytest

from netqos.host.cgroups.lookup import Cgroups
from netqos.rig.namespaces import Namespace
from netqos.rig.processes import run_tool

pytestmark = pytest.mark.kernel("tool:setpriv")

PROGRAM = """
import sys
from netqos.host.cgroups.lookup import Cgroups
cgroups = Cgroups()
print([cgroups._netns_id(pid) == cgroups._netns_id("self") for pid in sys.argv[1:]])
"""


def test_a_foreign_network_namespace_is_detected_without_ptrace_access() -> None:
    namespace = Namespace("other")
    try:
        process = namespace.popen(["sleep", "60"])
        while process.pid not in namespace.pids():
            time.sleep(0.01)
        drop = ["setpriv", "--bounding-set=-all,+net_admin", "--inh-caps=-all"] if os.geteuid() == 0 else []
        pids = [str(process.pid), str(os.getpid()), "1"]
        done = run_tool([*drop, sys.executable, "-c", PROGRAM, *pids])
        here = Cgroups()._netns_id("self") == Cgroups()._netns_id("1")
        assert done.stdout == f"[False, True, {here}]\n"
    finally:
        namespace.remove()
