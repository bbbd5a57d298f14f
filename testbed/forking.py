"""Start netqos's programs by forking a process that has their imports, which cost most of a start's CPU time.

A command line usually has wrappers before the Python program, which give it namespaces, a cgroup and capabilities:

    nsenter --net=... -- setpriv --bounding-set=-all,+net_admin python -m netqos.cli.daemon --config FILE

The wrappers still run, but they start a shell, the *template*. The forked process copies its state from /proc, and
then runs the module. So a forked program has the pid, the signals and the exit code of a real one. It differs in its
/proc/PID/cmdline and environ, its memory, and in that it does not run Python's start and shutdown.

Only what `_copy_state` names is copied. A test whose wrappers change anything else, such as the umask, the scheduling
policy or the pid namespace, needs the marker `real_start`.
"""

from __future__ import annotations

import ctypes
import multiprocessing
import os
import resource
import runpy
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from multiprocessing import forkserver
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

from netqos.rig.node import cgroup_tree
from testbed.namespaces.cgroup_sockets import cgroup_of

_READ_AT_START = (b"PYTHON", b"LD_", b"LC_", b"LANG")
"""Only a real start obeys the variables with these prefixes."""
_FIRST_VARIABLES = frozenset(os.environb.items())
_SELF = Path("/proc/self")
_OWN_NETWORK = Path("/proc/thread-self/ns/net")
_FIRST_NETWORK = _OWN_NETWORK.readlink()
_NAMESPACES = ("cgroup", "uts", "net", "mnt")
_NOT_COPIED = ("Uid", "Gid", "NoNewPrivs", "Seccomp", "Cpus_allowed")
"""A template that differs in these fields of /proc/PID/status needs a real start."""
_CAPABILITIES = ("CapPrm", "CapEff", "CapBnd")
_PR_SET_PDEATHSIG, _PR_CAPBSET_DROP = 1, 24  # include/uapi/linux/prctl.h
_CAPABILITY_VERSION_3 = 0x20080522  # include/uapi/linux/capability.h

_context = multiprocessing.get_context("forkserver")
_context.set_forkserver_preload(["testbed.fork_server"])
_libc = ctypes.CDLL(None, use_errno=True)
_real_run = subprocess.run


class Output(NamedTuple):
    """The files to which a forked program appends. They may be the same."""

    stdout: Path
    stderr: Path


class Forked:
    """A forked program, with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, template_pid: int, arguments: Sequence[str], output: Output) -> None:
        """Run `python ARGUMENTS`, and return once it has the template's state."""
        reader, writer = _context.Pipe(duplex=False)
        self._process = _context.Process(target=_run_program, args=(template_pid, arguments, output, writer))
        with reader:
            with writer:
                self._process.start()
            try:
                reader.recv()
            except EOFError:
                raise ChildProcessError(output.stderr.read_text(encoding="utf-8", errors="replace")) from None
        self.pid = self._process.pid

    @property
    def returncode(self) -> int | None:
        return self._process.exitcode

    def poll(self) -> int | None:
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        self._process.join(timeout)
        if self.returncode is None:
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.returncode is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        self._process.kill()


def fork(command: Sequence[str], output: Output, environment: Mapping[str, str]) -> Forked | None:
    """Start `[*wrappers, python, "-m", module, ...]` or the same with `-c`.

    Return None if the command has another form, or needs a real start.
    """
    # A server that started inside a rig's namespace would be killed with that rig.
    if sys.executable not in command or _OWN_NETWORK.readlink() != _FIRST_NETWORK:
        return None
    split = command.index(sys.executable)
    wrappers, arguments = command[:split], command[split + 1 :]
    if arguments[0] not in {"-m", "-c"}:
        return None
    stopping_shell = ["sh", "-c", "echo; kill -STOP $$"]
    with subprocess.Popen([*wrappers, *stopping_shell], stdout=subprocess.PIPE, env=environment) as template:
        try:
            is_ready = bool(template.stdout.readline())
            if not is_ready or _needs_real_start(template.pid):
                return None
            return Forked(template.pid, arguments, output)
        finally:
            template.kill()


def run(
    command: Sequence[str],
    *,
    check: bool = False,
    env: Mapping[str, str] | None = None,
    timeout: float | None = None,
    **options: object,
) -> subprocess.CompletedProcess[str]:
    """Stand in for `subprocess.run`. Fork a program of netqos if it gets no input and its text is captured."""
    done = None
    given = {name for name, value in options.items() if value}
    if given == {"capture_output", "text"} and f"{sys.executable} -m netqos." in " ".join(map(str, command)):
        done = _run_forked(command, os.environ if env is None else env, timeout)
    if done is None:
        return _real_run(command, check=check, env=env, timeout=timeout, **options)
    if check:
        done.check_returncode()
    return done


def _run_forked(
    command: Sequence[str], environment: Mapping[str, str], timeout_s: float | None
) -> subprocess.CompletedProcess[str] | None:
    with tempfile.TemporaryDirectory() as folder:
        output = Output(Path(folder, "stdout"), Path(folder, "stderr"))
        process = fork(command, output, environment)
        if process is None:
            return None
        try:
            code = process.wait(timeout_s)
        finally:
            process.kill()
        stdout, stderr = (path.read_text(encoding="utf-8") for path in output)
    return subprocess.CompletedProcess(command, code, stdout, stderr)


def _variables(pid: int) -> dict[bytes, bytes]:
    entries = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    return dict(entry.split(b"=", 1) for entry in entries if entry)


def _needs_real_start(pid: int) -> bool:
    template = Path(f"/proc/{pid}")
    changed_variables = _variables(pid).items() - _FIRST_VARIABLES
    return (
        any(name.startswith(_READ_AT_START) for name, _value in changed_variables)
        or _status(template, _NOT_COPIED) != _status(_SELF, _NOT_COPIED)
        or not (template / "ns/user").samefile(_SELF / "ns/user")
    )


def _run_program(template_pid: int, arguments: Sequence[str], output: Output, ready: Connection) -> None:
    for path, stream in zip(output, (sys.stdout, sys.stderr), strict=True):
        with path.open("ab") as file:
            os.dup2(file.fileno(), stream.fileno())
    os.setsid()
    _copy_state(template_pid)
    _share_server()
    _check(_libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL))
    with ready:
        ready.send(None)
    option, program, *rest = arguments
    sys.argv = [program, *rest]
    if option == "-m":
        sys.modules.pop(program, None)  # runpy warns of a module that is already imported
        runpy.run_module(program, run_name="__main__")
    else:
        exec(program, {"__name__": "__main__"})


def _share_server() -> None:
    """Let this program fork from the same server, as the controller does for `netqosd --check-config`."""
    server = forkserver._forkserver
    server.ensure_running = lambda: None
    subprocess.run = run
    # The server ends once no process holds this pipe, and its end kills the programs of a killed test run.
    with Path(os.devnull).open("rb") as nothing:
        os.dup2(nothing.fileno(), server._forkserver_alive_fd)


def _copy_state(pid: int) -> None:
    """Take over a process's variables, limits, cgroup, namespaces, folder and capabilities."""
    template = Path(f"/proc/{pid}")
    capabilities = _status(template, _CAPABILITIES)
    folder = (template / "cwd").readlink()
    os.environb.clear()
    os.environb.update(_variables(pid))
    for limit in (resource.RLIMIT_NOFILE, resource.RLIMIT_MEMLOCK, resource.RLIMIT_RTPRIO):
        resource.setrlimit(limit, resource.prlimit(pid, limit))
    if (cgroup := cgroup_of(pid)) != cgroup_of(os.getpid()):
        (cgroup_tree() / cgroup / "cgroup.procs").write_text(str(os.getpid()), encoding="ascii")
    for name in _NAMESPACES:
        if not (template / "ns" / name).samefile(_SELF / "ns" / name):
            with (template / "ns" / name).open("rb") as namespace:
                _check(_libc.setns(namespace.fileno(), 0))
    os.chdir(folder)
    _limit_capabilities(capabilities)
    copied = _status(_SELF, _CAPABILITIES)
    assert copied == capabilities, f"cannot copy {capabilities}, got {copied}; mark the test `real_start`"


def _status(process: Path, names: Sequence[str]) -> dict[str, str]:
    fields = (line.split(":", 1) for line in (process / "status").read_text(encoding="utf-8").splitlines())
    return {name: value.strip() for name, value in fields if name in names}


def _limit_capabilities(status: dict[str, str]) -> None:
    dropped = int(_status(_SELF, _CAPABILITIES)["CapBnd"], 16) & ~int(status["CapBnd"], 16)
    for capability in range(dropped.bit_length()):
        if dropped >> capability & 1:
            _check(_libc.prctl(_PR_CAPBSET_DROP, ctypes.c_ulong(capability)))
    effective, permitted = int(status["CapEff"], 16), int(status["CapPrm"], 16)
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    # The low words of the effective, permitted and inheritable sets, and then their high words.
    sets = (ctypes.c_uint32 * 6)(effective, permitted, 0, effective >> 32, permitted >> 32, 0)
    _check(_libc.capset(header, sets))


def _check(result: int) -> None:
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
