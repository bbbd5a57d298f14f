"""Paths of the upstream programs that the tests run. Each is installed from conda-forge on first use."""

from __future__ import annotations

import fcntl
import hashlib
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from testbed.conda.lock_file import CHANNEL, PLATFORM, Package, read_lock
from testbed.environment import ROOT, Unavailable, cache_folder

# Name: its environment in conda.lock and its file in that environment's bin folder.
PROGRAMS = {
    "actionlint": ("actionlint", "actionlint"),
    "etcd": ("servers", "etcd"),
    "kube-apiserver": ("servers", "kube-apiserver"),
    "kube-controller-manager": ("servers", "kube-controller-manager"),
    "kube-scheduler": ("servers", "kube-scheduler"),
    "kubelet": ("servers", "kubelet"),
    "kubectl": ("clients", "kubectl"),
    "helm4": ("clients", "helm"),
    "helm3": ("helm3", "helm"),
    "python3.13": ("python313", "python3.13"),
}
TIMEOUT_S = 900

_COMPLETE = ".complete"


def program(name: str, env: Mapping[str, str] = os.environ) -> Path:
    """Return the path of a program in `PROGRAMS`, or raise `Unavailable`.

    A file of that name in the folder $NETQOS_PROGRAMS takes precedence over the locked version.
    """
    environment, file = PROGRAMS[name]
    if folder := env.get("NETQOS_PROGRAMS"):
        if not Path(folder).is_dir():
            raise Unavailable(f"NETQOS_PROGRAMS is {folder}, which is not a folder")
        if Path(folder, name).exists():
            return Path(folder, name).absolute()
    if platform.machine() != "x86_64":
        raise Unavailable(f"{name} is locked for {PLATFORM} only; put it in a folder and set NETQOS_PROGRAMS")
    return installed(environment, read_lock()[environment], env) / "bin" / file


def client_folder(env: Mapping[str, str] = os.environ) -> Path:
    """Return the folder that holds `kubectl` and `helm` (version 4) under those names, for use in PATH."""
    folder = program("kubectl", env).parent
    if not (folder / "helm").exists():
        raise Unavailable(f"NETQOS_PROGRAMS has kubectl but no helm; add {folder / 'helm'}")
    return folder


def installed(name: str, packages: Sequence[Package], env: Mapping[str, str] = os.environ) -> Path:
    """Return the prefix of an environment. Of concurrent callers, one installs it and the others wait."""
    digest = hashlib.sha256("".join(package.sha256 for package in packages).encode()).hexdigest()[:16]
    prefix = cache_folder(env).absolute() / "conda" / f"{name}-{digest}"
    if not (prefix / _COMPLETE).exists():
        prefix.parent.mkdir(parents=True, exist_ok=True)
        with (prefix.parent / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (prefix / _COMPLETE).exists():
                # Packages embed their prefix, so it cannot be filled elsewhere and renamed.
                shutil.rmtree(prefix, ignore_errors=True)
                prefix.mkdir()
                _install(name, packages, prefix, env=env, lock=lock.fileno())
                (prefix / _COMPLETE).touch()
    return prefix


def _install(
    name: str, packages: Sequence[Package], prefix: Path, *, env: Mapping[str, str], lock: int
) -> None:
    """Run py-rattler in a child process, to keep its threads out of tests that fork or enter namespaces.

    The child inherits the lock, so it stays the only writer even if this process is killed.
    """
    print(f"installing {name} from {CHANNEL} in {prefix}", file=sys.stderr)
    try:
        done = subprocess.run(
            [sys.executable, "-m", "testbed.conda", "install", str(prefix), *map(" ".join, packages)],
            cwd=ROOT,
            env=env,
            pass_fds=[lock],
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        raise Unavailable(f"installing {name} from {CHANNEL} took more than {TIMEOUT_S} s") from None
    if done.returncode != 0:
        reason = " ".join(done.stderr.split()) or f"exit code {done.returncode}"
        raise Unavailable(f"cannot install {name} from {CHANNEL}: {reason}; retry with ./dev setup")
