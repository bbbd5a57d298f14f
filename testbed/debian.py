"""Servers from Debian, unpacked into the cache folder. Installing their packages would start a service.

`python -m testbed.debian` fetches all of them, for tests that later run without a network.
"""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from testbed.environment import Unavailable, cache_folder

PACKAGES = {"prometheus": "prometheus", "promtool": "prometheus", "docker-registry": "docker-registry"}
"""The package of each program. They link only to libc."""

OVN_PACKAGES = (
    *("openvswitch-common", "openvswitch-switch", "ovn-common", "ovn-central", "ovn-host"),
    *("libevent-2.1-7", "libnuma1", "libunbound8", "libxdp1"),
)
"""Open vSwitch and OVN, and the libraries that only they need."""


def program(name: str) -> Path:
    """Return the path of a program in `PACKAGES`. Raises `Unavailable` if apt cannot fetch it."""
    return unpacked(PACKAGES[name]) / "usr" / "bin" / name


def unpacked(package: str) -> Path:
    """Return the folder with a package's files. Raises `Unavailable` if apt cannot fetch it."""
    return _cached(package, lambda: [_current_name(package)])


def ngtcp2() -> Path:
    """Return the folder with ngtcp2's QUIC client and server, and the libraries that only they need.

    Raises `Unavailable` if apt cannot fetch them.
    """

    def packages() -> list[str]:
        programs = ["ngtcp2-client", "ngtcp2-server"]
        dependencies = run("apt-cache", "depends", *programs)
        libraries = set(re.findall(r"Depends: (lib(?:ngtcp2|nghttp3|ev)\S+)", dependencies))
        return [*programs, *libraries]

    return _cached("ngtcp2", packages)


def with_libraries(packages: Sequence[str]) -> list[str]:
    """Return the packages, and the libraries that they need and this machine lacks."""
    plan = run("apt-get", "install", "--simulate", "--no-install-recommends", *packages)
    # The line of an upgrade has the installed version in brackets after the name.
    return [*packages, *re.findall(r"^Inst (lib\S+) \(", plan, re.MULTILINE)]


def _cached(name: str, packages: Callable[[], Sequence[str]]) -> Path:
    return cached_folder(name, lambda scratch: extract(packages(), scratch))


def cached_folder(name: str, build: Callable[[Path], Path]) -> Path:
    """Return a folder of the cache. If it is missing, `build` gets an empty folder, and returns one below that."""
    folder = cache_folder() / "debian" / name
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
            files = build(Path(scratch))
            with contextlib.suppress(OSError):  # another process was faster
                files.rename(folder)
    return folder


def _current_name(package: str) -> str:
    # Debian 13 and Ubuntu 24.04 add this suffix to the libraries that changed to a 64-bit time_t.
    renamed = f"{package}t64"
    return renamed if renamed in run("apt-cache", "pkgnames", renamed).split() else package


def extract(packages: Sequence[str], scratch: Path, apt_options: Sequence[str] = ()) -> Path:
    """Download packages into an empty folder, and return the folder below it that holds their files."""
    run("apt-get", *apt_options, "download", *packages, cwd=scratch)
    archives = list(scratch.glob("*.deb"))
    assert len(archives) == len(packages), archives
    for archive in archives:
        run("dpkg-deb", "--extract", str(archive), str(scratch / "unpacked"))
    return scratch / "unpacked"


def run(*command: str, cwd: Path | None = None) -> str:
    """Return a command's output. Raises `Unavailable` if it fails."""
    done = subprocess.run(["env", "LC_ALL=C", *command], cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        output = (done.stderr.strip() or "no output").splitlines()[-1]
        raise Unavailable(f"`{' '.join(command)}` failed: {output} (are apt's lists fresh? apt-get update)")
    return done.stdout


if __name__ == "__main__":
    try:
        for needed in (*PACKAGES.values(), *OVN_PACKAGES):
            unpacked(needed)
    except Unavailable as problem:
        sys.exit(str(problem))
