"""Fork netqos's programs instead of starting them, except in tests that are marked `real_start`."""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import subprocess
from collections.abc import Generator

import pytest

from netqos.rig.daemon import Daemon
from netqos.rig.namespaces import owned_name
from netqos.rig.node import cgroup_tree, remove_cgroup
from netqos.rig.processes import tool_environment
from testbed.cluster import controllers
from testbed.forking import Output, fork, run
from testbed.namespaces.cgroup_sockets import cgroup_of

_real_spawn = Daemon.spawn
_real_start_program = controllers.start_program


def _spawn(daemon, *, env=None):
    command = daemon._rig.node.command(daemon.command, own_sysfs=True)
    log = daemon.paths.log
    daemon._process = fork(command, Output(log, log), tool_environment() | dict(env or {}))
    if daemon._process is None:
        _real_spawn(daemon, env=env)
    _move_out_of_own_cgroup(daemon.pid)


def _move_out_of_own_cgroup(pid):
    """netqosd leaves its cgroup's traffic alone, unless that is the root. A login session's has the tests too."""
    own = cgroup_of(os.getpid())
    with contextlib.suppress(
        OSError
    ):  # the daemon has already ended, or an ordinary user may create no cgroup
        if own and cgroup_of(pid) == own:
            (_cgroup_for_daemons() / "cgroup.procs").write_text(str(pid))


@functools.cache
def _cgroup_for_daemons():
    folder = cgroup_tree() / owned_name("daemons")
    folder.mkdir()
    atexit.register(remove_cgroup, folder)
    return folder


def _start_program(command, log):
    return fork(command, Output(log, log), tool_environment()) or _real_start_program(command, log)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Cover the fixtures of every scope, which a fixture could not."""
    with pytest.MonkeyPatch.context() as patch:
        if item.get_closest_marker("real_processes") and not item.get_closest_marker("real_start"):
            patch.setattr(Daemon, "spawn", _spawn)
            patch.setattr(controllers, "start_program", _start_program)
            patch.setattr(subprocess, "run", run)
        return (yield)
