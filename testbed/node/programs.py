"""The programs of a node: Debian's packages, which `./dev` installs, and Kubernetes from conda-forge."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from testbed.apiserver.programs import Programs, find_programs
from testbed.conda.programs import program
from testbed.environment import Unavailable, is_real_root

CNI_FOLDER = Path("/usr/lib/cni")

# Program and the Debian package that has it.
NEEDED = {
    "containerd": "containerd",
    "ctr": "containerd",
    "runc": "runc",
    "busybox": "busybox-static",
    "iptables": "iptables",
    "iperf3": "iperf3",
}
PLUGINS = ("bridge", "ptp", "host-local", "bandwidth")


@dataclass(frozen=True, slots=True, kw_only=True)
class NodePrograms:
    """The programs from conda-forge; all others are on PATH."""

    apiserver: Programs
    kubelet: Path


def find_node_programs(env: Mapping[str, str] = os.environ) -> NodePrograms:
    """Return the programs, or raise `Unavailable` with one line that names what is missing."""
    if not is_real_root():
        raise Unavailable("a node needs the machine's root, not that of a user namespace")
    path = env.get("PATH", "") + ":/usr/sbin:/sbin"
    missing = {package for name, package in NEEDED.items() if shutil.which(name, path=path) is None}
    if not all((CNI_FOLDER / name).exists() for name in PLUGINS):
        missing.add("containernetworking-plugins")
    if missing:
        raise Unavailable(f"packages are not installed: {' '.join(sorted(missing))}")
    return NodePrograms(apiserver=find_programs(), kubelet=program("kubelet"))
