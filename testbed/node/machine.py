"""An isolated machine for a node: every namespace except user, with its own PID 1, cgroups, /run, /etc and /var.

The kernel kills PID 1, and with it the machine, when the thread that started it ends. The leftovers (one folder, a
branch of each cgroup hierarchy, the network namespaces) are named after their owner and removed by the next start.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from netqos.errors import NetqosError
from netqos.rig.namespaces import Namespace, owned_name
from netqos.rig.processes import run_tool, tool_environment
from testbed.node.branches import Branch

START_S = 60.0
SHELL_UNIT = "user.slice/shell.scope"

_INIT = Path(__file__).parent / "init.py"
_NEW = ("--pid", "--fork", "--kill-child=KILL", "--mount", "--uts", "--ipc", "--cgroup")
_ALL = ("--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--wd=/")


class Machine:
    """A machine on a folder and a network namespace. Call `start` once, and always call `stop`."""

    def __init__(self, folder: Path, network: Namespace, *, hostname: str) -> None:
        """Use `folder` as the machine's disk. It has the same path inside, and its `run` becomes /run."""
        self.folder = folder
        self._network = network
        self._hostname = hostname
        self._branch: Branch | None = None
        self._keeper: subprocess.Popen[bytes] | None = None
        self._started: list[subprocess.Popen[bytes]] = []
        self.init = 0
        """The PID of the machine's init, as seen from outside."""

    def start(self) -> None:
        """Create the namespaces and wait until init has mounted everything."""
        self._branch = Branch(owned_name("machine"))
        self._branch.make()
        plan = {
            "folder": str(self.folder),
            "hostname": self._hostname,
            "hierarchies": [
                {"folder": hierarchy.folder, "options": hierarchy.options}
                for hierarchy in self._branch.hierarchies
            ],
        }
        enter = f'{self._branch.joining()} exec "$@"'
        command = ["setpriv", "--pdeathsig", "KILL", "sh", "-c", enter, "sh"]
        command += ["nsenter", f"--net={self._network.path}", "--", "unshare", *_NEW, "--"]
        command += [sys.executable, str(_INIT), json.dumps(plan)]
        with (self.folder / "init.log").open("ab") as log:
            self._keeper = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=tool_environment()
            )
        self.init = only_child(self._keeper)
        # The namespaces exist now, so move unshare out of the branch's root cgroup.
        for folder in self._branch.folders("init.scope"):
            (folder / "cgroup.procs").write_text(str(self._keeper.pid), encoding="ascii")
        self._wait_ready()

    def command(self, argv: Sequence[str], *, unit: str = SHELL_UNIT) -> list[str]:
        """Return the command line that runs `argv` on the machine in a unit's cgroup (`system.slice/x.service`)."""
        assert self._branch is not None
        enter = f'{self._branch.joining(unit)} exec "$@"'
        tied = ["setpriv", "--pdeathsig", "KILL", "sh", "-c", enter, "sh"]
        return [*tied, *enter_command(self.init, argv)]

    def run(
        self, argv: Sequence[str], *, text: str | None = None, check: bool = True, timeout_s: float = 30
    ) -> subprocess.CompletedProcess[str]:
        """Run a program on the machine with `text` as input. Raises `CommandFailed` on a non-zero exit code."""
        return run_tool(self.command(argv), text=text, check=check, timeout_s=timeout_s)

    def popen(
        self,
        argv: Sequence[str],
        *,
        unit: str = SHELL_UNIT,
        output: int | IO[Any] = subprocess.DEVNULL,
        env: Mapping[str, str] | None = None,
    ) -> Process:
        """Start a program on the machine. It is killed when the machine stops."""
        nsenter = subprocess.Popen(
            self.command(argv, unit=unit),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env={**tool_environment(), **(env or {})},
            start_new_session=True,
        )
        self._started = [process for process in self._started if process.poll() is None] + [nsenter]
        return Process(nsenter)

    def path(self, inner: str) -> Path:
        """Translate a path on the machine to one that this process can open. Absolute symlinks are not resolved."""
        return Path(f"/proc/{self.init}/root{inner.replace('/var/run/', '/run/', 1)}")

    def drop_unit(self, unit: str) -> None:
        """Remove a unit's cgroup and kill its remaining processes, as systemd does."""
        if self._branch is not None:
            self._branch.drop(unit)

    def cgroup_tree(self) -> Path:
        """Return the machine's cgroup v2 tree, as seen from this process."""
        beside = self.path("/sys/fs/cgroup/unified")
        return beside if beside.is_dir() else beside.parent

    def cgroups(self) -> list[str]:
        """Return the machine's cgroups, each prefixed with its hierarchy."""
        assert self._branch is not None
        return sorted(
            f"{hierarchy.folder}:/{Path(place).relative_to(hierarchy.path / self._branch.name)}"
            for hierarchy in self._branch.hierarchies
            for place, _, _ in os.walk(hierarchy.path / self._branch.name)
        )

    def stop(self) -> None:
        """Kill the machine's processes and remove its cgroups. Safe to call if it never started."""
        if self._keeper is not None:
            self._keeper.kill()
            for process in self._started:
                process.send_signal(signal.SIGCONT)
            for process in (self._keeper, *self._started):
                process.wait()
            self._keeper = None
        if self._branch is not None:
            self._branch.remove()
            self._branch = None

    def _wait_ready(self) -> None:
        assert self._keeper is not None
        end_s = time.monotonic() + START_S
        while not (self.folder / "ready").exists():
            if self._keeper.poll() is not None or time.monotonic() > end_s:
                output = (self.folder / "init.log").read_text(encoding="utf-8", errors="replace")
                raise NetqosError(f"the machine did not start: {output[-2000:]}", subject=self._hostname)
            time.sleep(0.01)


def enter_command(init: int, argv: Sequence[str]) -> list[str]:
    """Return the command line that runs `argv` in a machine's namespaces, but in the caller's cgroup."""
    return ["nsenter", "--target", str(init), *_ALL, "--", *argv]


class Process:
    """A program on a machine, tracked through its nsenter parent, which exits with it."""

    def __init__(self, nsenter: subprocess.Popen[bytes]) -> None:
        """Wrap a newly started nsenter process."""
        self._nsenter = nsenter
        self._pid = 0

    @property
    def pid(self) -> int:
        """The program's PID in this process's namespace."""
        self._pid = self._pid or only_child(self._nsenter)
        return self._pid

    def poll(self) -> int | None:
        """Return the exit code, or None while the program runs."""
        if self._nsenter.poll() is None and _state(self._nsenter.pid) == "T" and _state(self.pid) != "T":
            # nsenter stops when its child stops, and does not resume by itself.
            self._nsenter.send_signal(signal.SIGCONT)
        return self._nsenter.poll()

    def send(self, number: int) -> None:
        """Send a signal unless the program has exited."""
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def stop(self, number: int = signal.SIGTERM, *, timeout_s: float = 20) -> int:
        """Send a signal, then SIGKILL after `timeout_s`; return the exit code."""
        self.send(number)
        try:
            return self._nsenter.wait(timeout=timeout_s)
        except subprocess.TimeoutExpired:
            self.send(signal.SIGKILL)
            return self._nsenter.wait(timeout=5)


def _state(pid: int) -> str:
    """Return the state letter from proc_pid_stat(5), or an empty string if the process is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[0]
    except OSError:
        return ""


def only_child(parent: subprocess.Popen[bytes]) -> int:
    """Wait for a process to fork and return the child's PID. Raises `NetqosError` if it exits first."""
    children = Path(f"/proc/{parent.pid}/task/{parent.pid}/children")
    end_s = time.monotonic() + START_S
    while time.monotonic() < end_s:
        with contextlib.suppress(OSError):
            child_pids = children.read_text(encoding="ascii").split()
            if child_pids:
                return int(child_pids[0])
        if parent.poll() is not None:
            break
        time.sleep(0.01)
    raise NetqosError(f"exited with {parent.returncode} before forking", subject=str(parent.args))
