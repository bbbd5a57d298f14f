"""Create, enter and remove the network namespaces that one process owns.

Namespaces are files in /run/netns, where `ip`, `nsenter` and pyroute2 find them. Each name identifies the process
that created it, so `sweep` can remove the namespaces of dead owners. Without root, `reexec_in_user_namespace`
supplies the privileges.

Namespaces are entered with setns or `nsenter --net`. `ip netns exec` would mount a new /sys and hide the host's
cgroups and BPF objects. As a result, /sys/class/net still lists the devices of the namespace that mounted /sys. Start
programs that read it with `own_sysfs=True`, which mounts a fresh /sys that keeps the host's cgroups.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Any, ParamSpec, TypeVar

from netqos.errors import Unsupported
from netqos.rig.processes import Call, run_tool, tool_environment

_REEXECUTED = "NETQOS_IN_USER_NAMESPACE"
_ENTER = ("unshare", "-Urnm")
_PREPARE = "mount -t tmpfs tmpfs /run && ip link set lo up"

P = ParamSpec("P")
T = TypeVar("T")
_FOLDER = Path("/run/netns")
_NAME = re.compile(r"nq-(?P<pid_space>\d+)-(?P<pid>\d+)-(?P<start>\d+)-\d+-.+")
_CLONE_NEWNET = 0x40000000  # include/uapi/linux/sched.h
_PR_SET_PDEATHSIG = 1  # include/uapi/linux/prctl.h
_numbers = itertools.count()
# The new sysfs is prepared elsewhere and then moved, so /sys is never missing. If the mount fails (some
# containers mask parts of /sys), the program runs with the old /sys.
_OWN_SYSFS = """
aside=$1; shift
if mount -t sysfs netqos "$aside"; then
    for part in fs/cgroup fs/bpf; do mount --rbind "/sys/$part" "$aside/$part" || :; done
    mount --move "$aside" /sys
fi 2>/dev/null
exec "$@"
"""


def can_make_namespaces() -> bool:
    """Check whether this process can create named network namespaces, by creating and deleting one."""
    name = f"nq-try-{os.getpid()}"
    created = run_tool(["ip", "netns", "add", name], check=False).returncode == 0
    run_tool(["ip", "netns", "del", name], check=False)
    return created


def reexec_in_user_namespace() -> None:
    """Re-execute the current command as root of a user namespace, unless it can already create namespaces.

    The new process gets an empty tmpfs on /run, where `ip netns` keeps its files. It is executed without a shell, so
    blocked signals stay blocked. Raises `Unsupported` if user namespaces are not allowed either.
    """
    if can_make_namespaces():
        return
    is_inside = _REEXECUTED in os.environ
    prepare = ["sh", "-c", _PREPARE]
    attempt = run_tool(prepare if is_inside else [*_ENTER, *prepare], check=False)
    if attempt.returncode == 0 and not is_inside:
        reexec_argv = [*_ENTER, sys.executable, *sys.orig_argv[1:]]
        os.execvpe(reexec_argv[0], reexec_argv, {**tool_environment(), _REEXECUTED: "1"})  # noqa: S606 - a shell would unblock signals
    if attempt.returncode != 0 or not can_make_namespaces():
        raise Unsupported(
            f"neither root nor user namespaces are allowed here: {attempt.stderr.strip()}",
            hint="run it as root, or allow user namespaces (sysctl user.max_user_namespaces, "
            "kernel.unprivileged_userns_clone, kernel.apparmor_restrict_unprivileged_userns)",
        )


def needs_parent_death_signal() -> bool:
    """Return whether children need PR_SET_PDEATHSIG, because /run is private and no later sweep can find them.

    The flag is avoided otherwise, since it fires as soon as the parent thread exits (prctl(2)).
    """
    return _REEXECUTED in os.environ


class NamespaceHandle:
    """A handle on an existing network namespace and on the processes started through it.

    `address` and `address6` are the namespace's addresses, or empty. For a pod, `link` is the node's end of its veth
    pair. With `tied`, the kernel kills each child when the thread that started it exits (PR_SET_PDEATHSIG); use it
    where `sweep` could not find the children.
    """

    def __init__(
        self, path: Path, *, address: str = "", address6: str = "", link: str = "", tied: bool = True
    ) -> None:
        """Wrap the namespace at `path`, which need not be in /run/netns."""
        self.path = path
        self._tied = tied
        self.address = address
        self.address6 = address6
        self.link = link
        self._started: list[subprocess.Popen[bytes]] = []
        self._calls: list[Call[Any]] = []
        self._sysfs_staging: Path | None = None

    @property
    def name(self) -> str:
        """The file name, which `ip -n` accepts for namespaces in /run/netns."""
        return self.path.name

    def command(self, argv: Sequence[str], *, own_sysfs: bool = False) -> list[str]:
        """Return a command line that runs `argv` in the namespace. Every wrapper execs, so the PID is preserved."""
        guard = ["setpriv", "--pdeathsig", "KILL"] if self._tied else []
        inside = [*guard, "nsenter", f"--net={self.path}", "--"]
        if own_sysfs:
            self._sysfs_staging = self._sysfs_staging or make_folder("sys")
            inside += ["unshare", "--mount", "--propagation", "private", "--"]
            inside += ["sh", "-c", _OWN_SYSFS, "sh", str(self._sysfs_staging)]
        return [*inside, *argv]

    def run(
        self, argv: Sequence[str], *, text: str | None = None, check: bool = True, timeout_s: float = 30
    ) -> subprocess.CompletedProcess[str]:
        """Run a program in the namespace with `text` as stdin. With `check`, a failure raises `CommandFailed`."""
        return run_tool(self.command(argv), text=text, check=check, timeout_s=timeout_s)

    def popen(
        self,
        argv: Sequence[str],
        *,
        stdout: int | IO[Any] = subprocess.DEVNULL,
        stderr: int | IO[Any] = subprocess.DEVNULL,
        env: Mapping[str, str] | None = None,
        own_sysfs: bool = False,
    ) -> subprocess.Popen[bytes]:
        """Start a program in the namespace, in a new session. It is killed when the namespace is removed."""
        process = subprocess.Popen(
            self.command(argv, own_sysfs=own_sysfs),
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            env={**tool_environment(), **(env or {})},
            start_new_session=True,
        )
        self._started.append(process)
        return process

    def call(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function in a forked child in the namespace, and return its result or raise its exception."""
        return self.fork(function, *args, **kwargs).result()

    def fork(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Call[T]:
        """Start a function in a forked child in the namespace, without waiting for it."""

        def work() -> T:
            if self._tied:
                _libc().prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            with self.path.open("rb") as target:
                _enter(target.fileno())
            return function(*args, **kwargs)

        call = Call(work)
        self._calls = [other for other in self._calls if not other.is_over] + [call]
        return call

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Move the calling thread into the namespace for the block. Sockets created there stay there."""
        with Path("/proc/thread-self/ns/net").open("rb") as original, self.path.open("rb") as target:
            _enter(target.fileno())
            try:
                yield
            finally:
                _enter(original.fileno())

    def set_sysctls(self, values: Mapping[str, int | str]) -> None:
        """Set sysctls in the namespace, by path: for example `net/ipv4/ip_forward`."""
        with self.entered():
            for name, value in values.items():
                Path("/proc/sys", name).write_text(str(value), encoding="ascii")

    def pids(self) -> tuple[int, ...]:
        """Return the PIDs of all processes in the namespace."""
        return _pids_inside(self.path)

    def leave(self) -> None:
        """Kill the processes started through this handle, including those that have not entered yet."""
        for call in self._calls:
            call.kill()
        for process in self._started:
            process.kill()
            process.wait(timeout=5)
        if self._sysfs_staging:
            self._sysfs_staging.rmdir()
            self._sysfs_staging = None


class Namespace(NamespaceHandle):
    """A namespace that this process creates, under a name in /run/netns that `sweep` recognises."""

    def __init__(
        self, role: str, *, address: str = "", address6: str = "", link: str = "", tied: bool = False
    ) -> None:
        """Create the namespace with its loopback up. `role` is a label such as `wire`, `node` or `pod-web`."""
        super().__init__(
            _FOLDER / owned_name(role),
            address=address,
            address6=address6,
            link=link,
            tied=tied or needs_parent_death_signal(),
        )
        try:
            run_tool(["ip", "netns", "add", self.name])
            run_tool(["ip", "-n", self.name, "link", "set", "lo", "up"])
        except BaseException:  # includes Ctrl-C: the caller has no reference to clean up with yet
            _remove(self.path)
            raise

    def remove(self) -> None:
        """Kill the namespace's processes and delete it with its devices. Idempotent."""
        try:
            self.leave()
        finally:
            _remove(self.path)


def make_folder(role: str) -> Path:
    """Create a private temporary folder that `sweep` removes once this process is gone."""
    return Path(tempfile.mkdtemp(prefix=owned_name(role) + "-"))


@contextlib.contextmanager
def scratch_folder(role: str) -> Iterator[Path]:
    """Provide a folder from `make_folder` for the duration of the block."""
    folder = make_folder(role)
    try:
        yield folder
    finally:
        _remove_folder(folder)


def sweep() -> tuple[str, ...]:
    """Remove the namespaces and folders of dead owners, and return the namespaces' names."""
    removed = tuple(path.name for path in find_orphans(_FOLDER))
    for name in removed:
        _remove(_FOLDER / name)
    sweep_folders()
    return removed


def sweep_folders() -> None:
    """Remove this user's folders of dead owners. Needs no privileges."""
    for folder in find_orphans(Path(tempfile.gettempdir())):
        with contextlib.suppress(FileNotFoundError):  # a concurrent sweep removed it
            if folder.lstat().st_uid == os.geteuid():
                _remove_folder(folder)


def _remove_folder(folder: Path) -> None:
    if os.path.ismount(folder):
        run_tool(["umount", "--lazy", str(folder)], check=False)
    for _ in range(20):  # a killed process may still be writing; retry for up to 1 s
        shutil.rmtree(folder, ignore_errors=True)
        if not folder.exists():
            break
        time.sleep(0.05)


def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _enter(descriptor: int) -> None:
    if _libc().setns(descriptor, _CLONE_NEWNET) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"setns: {os.strerror(code)}")


def _pid_namespace() -> int:
    return Path("/proc/self/ns/pid").stat().st_ino


def _start_time(pid: int) -> int | None:
    """Return field 22 of /proc/PID/stat (ticks since boot), which with the PID identifies a process (proc(5))."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    return int(text.rpartition(")")[2].split()[19])


def owned_name(role: str) -> str:
    """Return a unique name that identifies this process as the owner."""
    return f"nq-{_pid_namespace()}-{os.getpid()}-{_start_time(os.getpid())}-{next(_numbers)}-{role}"


def find_orphans(folder: Path) -> list[Path]:
    """Return the entries of `folder` whose names identify a dead owner."""
    paths = folder.glob("nq-*") if folder.is_dir() else ()
    return sorted(path for path in paths if _is_left_over(path.name))


def _is_left_over(name: str) -> bool:
    """Return whether the owner is dead. Owners in other PID namespaces are invisible and count as alive."""
    match = _NAME.fullmatch(name)
    if match is None or int(match["pid_space"]) != _pid_namespace():
        return False
    return _start_time(int(match["pid"])) != int(match["start"])


def _pids_inside(path: Path) -> tuple[int, ...]:
    try:
        identity = path.stat()
    except OSError:
        return ()
    pids = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdecimal():
            with contextlib.suppress(OSError):
                other = (entry / "ns/net").stat()
                if (other.st_dev, other.st_ino) == (identity.st_dev, identity.st_ino):
                    pids.append(int(entry.name))
    return tuple(sorted(pids))


def _remove(path: Path) -> None:
    for _ in range(200):  # processes may fork during the scan; retry for up to 2 s
        pids = [pid for pid in _pids_inside(path) if pid != os.getpid()]
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        if not pids:
            break
        time.sleep(0.01)
    run_tool(["ip", "netns", "del", path.name], check=False)
