"""Resolve and install packages of conda-forge with py-rattler."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Sequence
from pathlib import Path

import rattler

from testbed.conda.lock_file import CHANNEL, PLATFORM, Package

# Debian 12's glibc: the lock must not depend on the machine that writes it.
_SYSTEM = {"__glibc": "2.36", "__unix": "0"}


async def resolve(specs: Sequence[str], cache: Path) -> list[Package]:
    """Return the newest packages that satisfy the specs, with their dependencies."""
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in _SYSTEM.items()
    ]
    records = await rattler.solve(
        [_channel()],
        specs,
        gateway=rattler.Gateway(cache_dir=cache),
        platforms=[PLATFORM, "noarch"],
        virtual_packages=system,
    )
    return [Package(f"{record.subdir}/{record.file_name}", record.sha256.hex()) for record in records]


async def install(packages: Sequence[Package], prefix: Path) -> None:
    """Download the packages, verify their hashes and link them into `prefix`. No package script is run."""
    with tempfile.TemporaryDirectory(dir=prefix) as downloads:
        await rattler.install(
            [_record(package) for package in packages],
            prefix,
            cache_dir=Path(downloads),
            execute_link_scripts=False,
            show_progress=False,
        )


def _channel() -> rattler.Channel:
    """Honour conda's own variable for a mirror."""
    alias = os.environ.get("CONDA_CHANNEL_ALIAS")
    return rattler.Channel(CHANNEL, rattler.ChannelConfig(alias.rstrip("/") + "/") if alias else None)


def _record(package: Package) -> rattler.RepoDataRecord:
    subdir, file_name = package.file.split("/")
    name, version, build = file_name.removesuffix(".conda").removesuffix(".tar.bz2").rsplit("-", 2)
    sha256 = bytes.fromhex(package.sha256)
    record = rattler.PackageRecord(name, version, rattler.BuildString(build), 0, subdir, sha256=sha256)
    base = _channel().base_url
    return rattler.RepoDataRecord(record, file_name, base + package.file, base)
