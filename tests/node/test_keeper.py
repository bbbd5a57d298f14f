"""`./dev node` when it is interrupted, stopped during startup, or started twice at once."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from testbed.environment import ROOT
from testbed.node.programs import NodePrograms
from testbed.node.real_node import wait_until
from tests.node.remains import leftovers

pytestmark = pytest.mark.timeout(240)


class NodeCli:
    """Runs `./dev node ...` for a private node."""

    def __init__(self, folder: Path) -> None:
        self._state = f"NETQOS_NODE_STATE={folder / 'node.json'}"
        self._seen: set[int] = set()

    def spawn(self, *arguments: str) -> subprocess.Popen[str]:
        name, _, value = self._state.partition("=")
        return subprocess.Popen(
            [sys.executable, "-m", "testbed.node", *arguments],
            cwd=ROOT,
            env={**os.environ, name: value, "NETQOS_NODE_OWNER": str(os.getpid())},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def keepers(self) -> set[int]:
        """Return the PIDs of this node's keeper processes."""
        pids = {int(entry.name) for entry in Path("/proc").glob("[0-9]*") if self._is_keeper(entry)}
        self._seen |= pids
        return pids

    def daemons(self) -> list[int]:
        """Return the PIDs of this node's netqosd processes."""
        daemon_pids = [int(entry.name) for entry in Path("/proc").glob("[0-9]*") if _is_daemon(entry)]
        # A forked child has the same command line until it calls exec.
        return [
            pid
            for pid in daemon_pids
            if self.keepers() & (above := _ancestors(pid)) and above.isdisjoint(daemon_pids)
        ]

    def _is_keeper(self, entry: Path) -> bool:
        try:
            is_keeper = (entry / "cmdline").read_bytes().endswith(b"\0testbed.node\0keep\0")
            # A forked child has the same command line until it calls exec.
            is_keeper = is_keeper and os.getsid(int(entry.name)) == int(entry.name)
            return is_keeper and self._state.encode() in (entry / "environ").read_bytes().split(b"\0")
        except OSError:
            return False

    def wait_until_starting(self) -> None:
        """Wait until the node's first network namespace exists."""

        def is_starting() -> bool:
            return any(
                f"-{pid}-" in netns.name for pid in self.keepers() for netns in Path("/run/netns").iterdir()
            )

        wait_until(is_starting, "the node is starting", 30)

    def assert_nothing_is_left(self) -> None:
        assert self.keepers() == set()
        assert self._seen
        assert [leftover for pid in self._seen for leftover in leftovers(pid)] == []


def _is_daemon(entry: Path) -> bool:
    try:
        return (entry / "cmdline").read_bytes().split(b"\0")[1:3] == [b"-m", b"netqos.cli.daemon"]
    except OSError:
        return False


def _ancestors(pid: int) -> set[int]:
    ancestors: set[int] = set()
    while pid > 1:
        try:
            status = Path(f"/proc/{pid}/stat").read_text(encoding="ascii")
        except OSError:
            break
        pid = int(status.rpartition(")")[2].split()[1])
        ancestors.add(pid)
    return ancestors


@pytest.fixture
def cli(node_programs: NodePrograms, tmp_path: Path) -> NodeCli:
    return NodeCli(tmp_path)


def finish(process: subprocess.Popen[str]) -> tuple[int, str]:
    output, _ = process.communicate(timeout=60)
    return process.returncode, output


def test_interrupted_start_leaves_nothing_behind(cli: NodeCli) -> None:
    starting = cli.spawn()
    cli.wait_until_starting()
    starting.send_signal(signal.SIGINT)
    assert finish(starting) == (130, "node: interrupted\n")
    cli.assert_nothing_is_left()


def test_stop_during_startup_leaves_nothing_behind(cli: NodeCli) -> None:
    starting = cli.spawn()
    cli.wait_until_starting()
    assert finish(cli.spawn("stop")) == (0, "node: stopped\n")
    status, output = finish(starting)
    assert (status, output.splitlines()[0].partition(";")[0]) == (1, "node: failed to start")
    cli.assert_nothing_is_left()


def test_killed_start_leaves_nothing_behind(cli: NodeCli) -> None:
    starting = cli.spawn()
    cli.wait_until_starting()
    (keeper,) = cli.keepers()
    os.kill(keeper, signal.SIGKILL)
    status, output = finish(starting)
    assert (status, output.splitlines()[0].partition(";")[0]) == (1, "node: failed to start")
    cli.assert_nothing_is_left()


def assert_restarts_netqosd(cli: NodeCli) -> None:
    """Kill netqosd and check that it is restarted automatically."""
    (before,) = cli.daemons()
    os.kill(before, signal.SIGKILL)

    def responds() -> bool:
        status, _ = finish(cli.spawn("run", sys.executable, "-m", "netqos.cli.ctl", "status"))
        return status == 0 and before not in cli.daemons()

    wait_until(responds, "netqosd responds again", 30, pause_s=0.5)


def test_concurrent_starts_share_one_node_and_a_killed_node_can_be_restarted(cli: NodeCli) -> None:
    both = [cli.spawn(), cli.spawn()]
    assert [finish(process)[0] for process in both] == [0, 0]
    (keeper,) = cli.keepers()
    os.kill(keeper, signal.SIGKILL)
    assert finish(cli.spawn("env"))[0] == 1
    assert finish(cli.spawn())[0] == 0
    assert len(cli.keepers()) == 1
    assert_restarts_netqosd(cli)
    assert finish(cli.spawn("stop")) == (0, "node: stopped\n")
    assert finish(cli.spawn("stop")) == (0, "node: not running\n")
    cli.assert_nothing_is_left()
