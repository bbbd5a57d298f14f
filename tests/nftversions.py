"""The nftables of other Debian releases, unpacked into the cache folder with the libraries that it needs.

`python -m tests.nftversions` fetches them from apt's Debian mirror, for tests that later run without a network.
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
_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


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
            _download(SUITES[version], scratch)
            for archive in scratch.glob("*.deb"):
                run("dpkg-deb", "--extract", str(archive), str(scratch / "unpacked"))
            with contextlib.suppress(OSError):  # another process was faster
                (scratch / "unpacked").rename(folder)
    return folder


def _download(suite: str, scratch: Path) -> None:
    """Download a suite's packages with private package lists, which leaves the system's apt as it is."""
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    if not mirrors:
        raise Unavailable("apt knows no Debian mirror (are its lists fresh? apt-get update)")
    (scratch / "sources.list").write_text(f"deb [signed-by={_KEYRING}] {mirrors[0]} {suite} main\n")
    (scratch / "lists").mkdir()
    options = {
        "Dir::Etc::SourceList": scratch / "sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": scratch / "lists",
        "Dir::State::Status": "/dev/null",
        "Dir::Cache": scratch,
        "Acquire::Languages": "none",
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
