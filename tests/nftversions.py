"""The nftables of other Debian releases, unpacked into the cache folder with the libraries that it needs.

`python -m tests.nftversions` fetches them from a Debian mirror, for tests that later run without a network.
"""

from __future__ import annotations

import contextlib
import sys
import tempfile
from pathlib import Path

from testbed.debian import run
from testbed.environment import Unavailable, cache_folder

SUITES = {"0.9.8": "bullseye", "1.0.6": "bookworm", "1.1.3": "trixie"}
_PACKAGES = ("nftables", "libnftables1", "libnftnl11", "libmnl0", "libxtables12", "libjansson4", "libgmp10")
_KEYRINGS = ",".join(f"/usr/share/keyrings/debian-archive-{name}.gpg" for name in ("keyring", "removed-keys"))
_PUBLIC_MIRRORS = ("http://deb.debian.org/debian", "http://archive.debian.org/debian")
"""Tried after apt's own mirror: for systems other than Debian, and for a release that Debian has archived."""


def launcher(version: str) -> list[str]:
    """Return the prefix of a command that makes its program use this version of libnftables."""
    root = _unpacked(version)
    libraries = str(next(root.glob("usr/lib/*/libnftables.so.1")).parent)
    loader = next(root.glob("usr/lib/*/ld-linux*"), None)
    return [str(loader), "--library-path", libraries] if loader else ["env", f"LD_LIBRARY_PATH={libraries}"]


def nft(version: str) -> list[str]:
    """Return the command that runs this version of nft."""
    return [*launcher(version), str(_unpacked(version) / "usr/sbin/nft")]


def _unpacked(version: str) -> Path:
    folder = cache_folder() / "debian" / f"nftables-{version}"
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as name:
            scratch = Path(name)
            _download_from_any_mirror(SUITES[version], scratch)
            for archive in scratch.glob("*.deb"):
                run("dpkg-deb", "--extract", str(archive), str(scratch / "unpacked"))
            with contextlib.suppress(OSError):  # another process was faster
                (scratch / "unpacked").rename(folder)
    return folder


def _download_from_any_mirror(suite: str, scratch: Path) -> None:
    own = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()[:1]
    problems = []
    for mirror in dict.fromkeys(address.rstrip("/") for address in (*own, *_PUBLIC_MIRRORS)):
        try:
            return _download(suite, mirror, scratch)
        except Unavailable as problem:
            problems.append(f"{mirror}: {problem}")
    raise Unavailable(f"no mirror has nftables of Debian {suite}; " + "; ".join(problems))


def _download(suite: str, mirror: str, scratch: Path) -> None:
    """Download a suite's packages with private package lists, which leaves the system's apt as it is."""
    (scratch / "sources.list").write_text(f"deb [signed-by={_KEYRINGS}] {mirror} {suite} main\n")
    (scratch / "lists").mkdir(exist_ok=True)
    options = {
        "Dir::Etc::SourceList": scratch / "sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": scratch / "lists",
        "Dir::State::Status": "/dev/null",
        "Dir::Cache": scratch,
        "Acquire::Languages": "none",
        "Acquire::Check-Valid-Until": "false",  # an archived release is no longer signed again
    }
    apt = ["apt-get", *(f"-o{key}={value}" for key, value in options.items())]
    run(*apt, "update", "--error-on=any")
    newer_libc = ["libc6"] if suite == "trixie" else []
    run(*apt, "download", *_PACKAGES, *newer_libc, cwd=scratch)


if __name__ == "__main__":
    try:
        for wanted in SUITES:
            _unpacked(wanted)
    except Unavailable as problem:
        sys.exit(str(problem))
