"""Fork netqos's programs instead of starting them, except in tests that are marked `real_start`."""

from __future__ import annotations

import subprocess
from collections.abc import Generator

import pytest

from netqos.rig.daemon import Daemon
from netqos.rig.processes import tool_environment
from testbed.cluster import controllers
from testbed.forking import Output, fork, run

_real_spawn = Daemon.spawn
_real_start_program = controllers.start_program


def _spawn(daemon, *, env=None):
    command = daemon._rig.node.command(daemon.command, own_sysfs=True)
    log = daemon.paths.log
    daemon._process = fork(command, Output(log, log), tool_environment() | dict(env or {}))
    if daemon._process is None:
        _real_spawn(daemon, env=env)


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
