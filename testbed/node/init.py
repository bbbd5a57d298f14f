"""PID 1 of a machine: `python init.py PLAN` sets up its private mounts, then reaps orphans.

It runs in new PID, mount, cgroup, UTS and IPC namespaces. When it exits, the kernel kills the machine's processes
and releases its mounts. The host is not modified: writes to /etc, /var and /opt go to a tmpfs, /run is a directory
in the plan's folder, and plain files are mounted over the sysctls that the kubelet sets.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

CGROUPS = "/sys/fs/cgroup"
COVERED = ("/etc", "/var", "/opt")
EMPTY = ("/etc/cni", "/etc/kubernetes", "/var/lib/cni")
"""Hidden, in case the host is itself a Kubernetes node."""

# Sysctls that pkg/kubelet/cm/container_manager_linux.go checks or sets. They are not namespaced.
PARAMETERS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}


def main(plan: dict[str, Any]) -> None:
    folder = Path(plan["folder"])
    socket.sethostname(plan["hostname"])
    mount("-t", "proc", "proc", "/proc")
    mount("-t", "sysfs", "sysfs", "/sys")
    mount_cgroups(plan["hierarchies"])
    join_init(plan["hierarchies"])
    mount("-t", "bpf", "bpf", "/sys/fs/bpf")
    mount_overlays(folder)
    mask_sysctls(folder)
    # The kubelet propagates mounts to its containers. Propagation stays within this namespace.
    mount("--make-rshared", "/")
    (folder / "ready").touch()
    reap()


def mount(*words: str) -> None:
    subprocess.run(["mount", *words], check=True)


def mount_cgroups(hierarchies: Sequence[dict[str, str]]) -> None:
    """Mount the host's hierarchies as seen from this cgroup namespace."""
    if any(hierarchy["folder"] for hierarchy in hierarchies):
        mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", CGROUPS)
    for hierarchy in hierarchies:
        place = Path(CGROUPS, hierarchy["folder"])
        place.mkdir(exist_ok=True)
        if hierarchy["options"]:
            mount("-t", "cgroup", "-o", hierarchy["options"], "cgroup", str(place))
        else:
            mount("-t", "cgroup2", "cgroup2", str(place))


def join_init(hierarchies: Sequence[dict[str, str]]) -> None:
    """Leave the root cgroup: v2 delegates controllers only from cgroups without processes."""
    for hierarchy in hierarchies:
        place = Path(CGROUPS, hierarchy["folder"])
        (place / "init.scope/cgroup.procs").write_text("0", encoding="ascii")
        offered = place / "cgroup.controllers"
        if offered.exists():
            controllers = " ".join(f"+{name}" for name in offered.read_text(encoding="ascii").split())
            enable_controllers(place / "cgroup.subtree_control", controllers)


def enable_controllers(file: Path, controllers: str) -> None:
    """Enable controllers, retrying while the parent process is still in the root cgroup."""
    for _ in range(500):
        with contextlib.suppress(OSError):
            file.write_text(controllers, encoding="ascii")
            return
        time.sleep(0.01)
    file.write_text(controllers, encoding="ascii")


def mount_overlays(folder: Path) -> None:
    above = folder / "above"
    above.mkdir()
    mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", str(above))
    for place in COVERED:
        upper = above / f"upper{place}"
        work = above / f"work{place}"
        upper.mkdir(parents=True)
        work.mkdir(parents=True)
        mount("-t", "overlay", "-o", f"lowerdir={place},upperdir={upper},workdir={work}", "overlay", place)
    for place in EMPTY:
        Path(place).mkdir(parents=True, exist_ok=True)
        mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", place)
    (folder / "run").mkdir()
    mount("--bind", str(folder / "run"), "/run")
    for name, inner in (("kubelet", "/var/lib/kubelet"), ("pods-log", "/var/log/pods")):
        (folder / name).mkdir()
        Path(inner).mkdir(parents=True, exist_ok=True)
        mount("--bind", str(folder / name), inner)


def mask_sysctls(folder: Path) -> None:
    for name, value in PARAMETERS.items():
        file = folder / "parameters" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{value}\n", encoding="ascii")
        mount("--bind", str(file), f"/proc/sys/{name}")


def reap() -> None:
    """Reap orphaned processes forever."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCHLD})
    while True:
        signal.sigwait({signal.SIGCHLD})
        try:
            while os.waitpid(-1, os.WNOHANG) != (0, 0):
                pass
        except ChildProcessError:
            pass


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
