"""Debian's kernels, fetched by apt and unpacked into the cache folder. None is installed."""

from __future__ import annotations

import re
import tempfile
from dataclasses import dataclass
from pathlib import Path

from testbed.debian import extract, run
from testbed.environment import Unavailable, cache_folder

DEFAULT_PACKAGE = "linux-image-amd64"


@dataclass(frozen=True, slots=True)
class Kernel:
    """An unpacked kernel package, in a folder named after its release."""

    folder: Path

    @property
    def image(self) -> Path:
        """The kernel image to boot."""
        return self.folder / "boot" / f"vmlinuz-{self.folder.name}"

    def modules(self, *names: str) -> list[Path]:
        """Return the files of the modules and their dependencies, in load order."""
        shown = run(
            "modprobe", "-d", str(self.folder), "-S", self.folder.name, "--show-depends", "-a", *names
        )
        return [Path(one) for one in dict.fromkeys(re.findall(r"^insmod (.+\.ko\S*)", shown, re.MULTILINE))]


def fetched(package: str) -> Kernel:
    """Return the kernel of a package or metapackage. Raises `Unavailable` if apt cannot fetch it."""
    names = re.findall(
        r"^(?:  Depends: )?linux-image-(\S+)$", run("apt-cache", "depends", package), re.MULTILINE
    )
    if not names:
        raise Unavailable(
            f"{package} is not a kernel package; list them with `apt-cache search ^linux-image`"
        )
    folder = cache_folder() / "kernels" / names[-1].removesuffix("-unsigned")
    if not folder.exists():
        _unpack(f"linux-image-{names[-1]}", folder)
    return Kernel(folder)


def _unpack(package: str, folder: Path) -> None:
    """Unpack a package into `folder` atomically."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
        fresh = extract(package, Path(scratch))
        if not (fresh / "lib").exists():
            (fresh / "lib").symlink_to("usr/lib")
        run("depmod", "--basedir", str(fresh), folder.name)
        if not folder.exists():
            fresh.rename(folder)
