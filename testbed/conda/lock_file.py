"""Read and write conda.lock, which pins each package of each environment by file name and SHA-256."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

LOCK = Path(__file__).with_name("conda.lock")
CHANNEL = "conda-forge"
PLATFORM = "linux-64"

# What `./dev lock-programs` resolves. Two versions of one package need two environments.
ENVIRONMENTS = {
    "servers": ["etcd", "kubernetes-server 1.34.*", "kubernetes-node 1.34.*"],
    "clients": ["kubernetes-client 1.34.*", "kubernetes-helm 4.*"],
    "actionlint": ["actionlint"],
    "helm3": ["kubernetes-helm 3.*"],
    # pydantic has compiled code, so .venv's copy does not load on another Python version.
    "python313": ["python 3.13.* *_cp313", "pydantic 2.*"],
}

_HEADER = (
    f"# Packages of the channel {CHANNEL}: environment, file, SHA-256. Written by ./dev lock-programs.\n"
)


class Package(NamedTuple):
    """`file` is the path within the channel, such as linux-64/etcd-3.4.16-ha8f183a_0.tar.bz2."""

    file: str
    sha256: str


def read_lock(path: Path = LOCK) -> dict[str, list[Package]]:
    """Return the packages of each environment."""
    environments: dict[str, list[Package]] = {}
    for line in path.read_text(encoding="utf-8").splitlines():
        if line and not line.startswith("#"):
            name, file, sha256 = line.split()
            environments.setdefault(name, []).append(Package(file, sha256))
    return environments


def write_lock(environments: Mapping[str, Sequence[Package]], path: Path = LOCK) -> None:
    """Write one line per package, sorted so that an update gives a small diff."""
    lines = [
        f"{name} {package.file} {package.sha256}\n" for name in environments for package in environments[name]
    ]
    path.write_text(_HEADER + "".join(sorted(lines)), encoding="utf-8")
