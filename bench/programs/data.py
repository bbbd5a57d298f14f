"""The data that the jobs move. Each set has about 150 MB, and is prepared once, when a job first needs it."""

from __future__ import annotations

import filecmp
import random
import shutil
from functools import cached_property
from pathlib import Path

from bench.programs import images, servers
from bench.programs.commands import AS_NOBODY, command
from netqos.errors import NetqosError
from netqos.rig.node import Rig
from netqos.rig.processes import run_tool

JOB_BYTES = 150_000_000

_PGBENCH_SCALE = 8
"""With the catalogs and a WAL segment, a base backup then has about `JOB_BYTES`."""


class WrongBytes(NetqosError):
    """A job ended without an error, but did not deliver its data."""


class Data:
    """The data sets, as folders below `folder`. Their bytes are random, so that no program can compress them."""

    def __init__(self, folder: Path) -> None:
        """Use an empty folder, which the caller removes."""
        self.folder = folder

    @cached_property
    def small_files(self) -> Path:
        """1,500 files of 100 kB."""
        return self._random_files("small", 1500)

    @cached_property
    def objects(self) -> Path:
        """150 files of 1 MB."""
        return self._random_files("objects", 150)

    @cached_property
    def archive(self) -> Path:
        """One file of 150 MB."""
        return self._random_files("archive", 1)

    @cached_property
    def layers(self) -> Path:
        """Three files of 50 MB. For a kubelet, containerd downloads as many layers at once."""
        return self._random_files("layers", 3)

    @cached_property
    def registry(self) -> Path:
        """The storage of a registry with one image, which has a layer for each of `layers`."""
        folder = self.folder / "registry"
        folder.mkdir()
        files = sorted(self.layers.iterdir())
        with Rig() as rig, servers.registry(rig.wire, folder) as address:
            rig.wire.call(images.push, address, files)
        return folder

    @cached_property
    def certificate(self) -> Path:
        """A file with a self-signed certificate and its key."""
        path = self.folder / "server.pem"
        self_signed = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=wire"
        path.write_text(run_tool([*self_signed.split(), "-keyout", "-"]).stdout, encoding="ascii")
        return path

    @cached_property
    def empty_repository(self) -> Path:
        """A restic repository without a snapshot."""
        path = self.folder / "empty-repository"
        run_tool(self.restic(path, "init"))
        return path

    @cached_property
    def repository(self) -> Path:
        """A restic repository with one snapshot of `small_files`."""
        path = shutil.copytree(self.empty_repository, self.folder / "repository")
        run_tool(self.restic(path, "backup", self.small_files))
        return path

    @cached_property
    def database(self) -> Path:
        """A PostgreSQL data folder with pgbench's tables."""
        folder = self.folder / "database"
        run_tool([*AS_NOBODY, *command("initdb", "--no-sync", "--username=postgres", folder)])
        rules = "host all all all trust\nhost replication all all trust\n"
        (folder / "pg_hba.conf").write_text(rules, encoding="ascii")
        with Rig() as rig, servers.postgres(rig.wire, folder) as connection:
            rig.wire.run(command("pgbench", "--initialize", f"--scale={_PGBENCH_SCALE}", connection))
        return folder

    @cached_property
    def second_database(self) -> Path:
        """A copy of `database`, for a second server."""
        return shutil.copytree(self.database, self.folder / "second-database")

    def restic(self, repository: Path | str, *arguments: object) -> list[str]:
        """Return a command line of restic for one of these repositories, by its path or its URL."""
        password = self.folder / "password"
        password.write_text("benchmark", encoding="ascii")
        options = ["--no-cache", "--quiet", "--compression=off", f"--password-file={password}"]
        return command("restic", *options, f"--repo={repository}", *arguments)

    def _random_files(self, name: str, count: int) -> Path:
        folder = self.folder / name
        folder.mkdir()
        generator = random.Random(name)
        for number in range(count):
            (folder / str(number)).write_bytes(generator.randbytes(JOB_BYTES // count))
        return folder


def require_same_files(source: Path, copy: Path) -> None:
    """Raise `WrongBytes` unless two flat folders have the same files with the same bytes."""
    names = sorted({path.name for folder in (source, copy) for path in folder.glob("*")})
    _same, different, missing = filecmp.cmpfiles(source, copy, names, shallow=False)
    if wrong := different + missing:
        raise WrongBytes(
            f"{len(wrong)} of {len(names)} files are missing or differ from {source}, such as {wrong[0]}",
            subject=str(copy),
        )
