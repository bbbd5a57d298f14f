"""Command lines for Debian's programs. They are unpacked into the cache, so that no system service is installed."""

from __future__ import annotations

import re
import zlib
from functools import cache
from pathlib import Path

from testbed import debian

_PACKAGES = (
    *("aria2", "containerd", "curl", "docker-registry", "fuse3"),
    *("nghttp2-client", "nginx", "rclone", "restic", "rsync"),
)
_PROGRAM_FOLDERS = ("usr/bin", "usr/sbin", "usr/lib/postgresql/*/bin")

AS_NOBODY = ("unshare", "--user", "--map-user=65534", "--map-group=65534")
"""A prefix for servers, which refuse to run as root or switch to a user who cannot read root's files.

In this user namespace, a server is `nobody` and still owns the caller's files.
"""


@cache
def unpacked() -> Path:
    """Return the folder with all programs. Raises `Unavailable` if apt cannot fetch them."""

    def packages() -> list[str]:
        (version,) = re.findall(
            r"Depends: postgresql-(\d+)", debian.run("apt-cache", "depends", "postgresql")
        )
        return debian.with_libraries([*_PACKAGES, f"postgresql-{version}", f"postgresql-client-{version}"])

    name = f"programs-{zlib.crc32(' '.join(_PACKAGES).encode()):08x}"
    return debian.cached_folder(name, lambda scratch: debian.extract(packages(), scratch))


def command(program: str, *arguments: object) -> list[str]:
    """Return a command line with its own environment, so that no proxy or other setting of the user applies."""
    root = unpacked()
    (path,) = (path for folder in _PROGRAM_FOLDERS for path in root.glob(f"{folder}/{program}"))
    libraries = ":".join(map(str, [*root.glob("lib/*-linux-gnu"), *root.glob("usr/lib/*-linux-gnu")]))
    helpers = f"{root}/bin:{root}/usr/bin:/usr/bin:/bin"  # rclone runs fusermount
    return ["env", "-i", f"LD_LIBRARY_PATH={libraries}", f"PATH={helpers}", str(path), *map(str, arguments)]
