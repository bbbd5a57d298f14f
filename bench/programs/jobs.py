"""The jobs, each with its server on the far side of the link, its service, and the check of its bytes."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.programs import host_jobs, servers
from bench.programs.commands import command
from bench.programs.data import JOB_BYTES, Data, WrongBytes, require_same_files
from bench.programs.services import POSTGRES, REDIS, Service
from bench.programs.transfers import Places, Transfer
from netqos.rig.processes import run_tool


@dataclass(frozen=True, slots=True)
class Job:
    """A job and the service beside it.

    `serving` runs the job's server, and gets an empty folder for the files that the job writes.
    `max_added_ms` is the target for how much the job may raise the service's median.
    With `server_ms`, only the job's server has that longer round trip. It then sends with BBR, as CDNs do.
    """

    name: str
    serving: Callable[[Places, Data, Path], AbstractContextManager[Transfer]]
    service: Service = REDIS
    round_trip_ms: int = 1
    server_ms: int | None = None
    max_added_ms: float | None = None

    def __str__(self) -> str:
        return f"{self.name} beside {self.service.name}"


@contextmanager
def _base_backup(places: Places, data: Data, target: Path) -> Iterator[Transfer]:
    with servers.postgres(places.server, data.second_database) as url:
        backup = command("pg_basebackup", "--checkpoint=fast", "--no-sync", "-d", url, "-D", target)
        yield Transfer(backup, lambda _: run_tool(command("pg_verifybackup", target)))


@contextmanager
def _restic_backup(places: Places, data: Data, target: Path) -> Iterator[Transfer]:
    repository = shutil.copytree(data.empty_repository, target / "repository")

    def check(_output: str) -> None:
        run_tool(data.restic(repository, "restore", "latest", f"--target={target}"))
        _require_restored(data, target)

    with servers.restic(places.server, repository) as url:
        yield Transfer(data.restic(url, "backup", data.small_files), check)


@contextmanager
def _restic_restore(places: Places, data: Data, target: Path) -> Iterator[Transfer]:
    with servers.restic(places.server, data.repository) as url:
        restore = data.restic(url, "restore", "latest", f"--target={target}")
        yield Transfer(restore, lambda _: _require_restored(data, target))


def _require_restored(data: Data, target: Path) -> None:
    require_same_files(data.small_files, target / data.small_files.relative_to("/"))


@contextmanager
def _rsync(places: Places, data: Data, target: Path) -> Iterator[Transfer]:
    with servers.rsync(places.server, data.small_files) as url:
        copy = command("rsync", "--recursive", url, target)
        yield Transfer(copy, lambda _: require_same_files(data.small_files, target))


@contextmanager
def _http2(places: Places, data: Data, _target: Path) -> Iterator[Transfer]:
    with servers.nginx(places.server, data.small_files, certificate=data.certificate) as url:
        requests = JOB_BYTES // (data.small_files / "0").stat().st_size
        load = command(
            "h2load", f"--requests={requests}", "--clients=8", "--max-concurrent-streams=16", f"{url}/0"
        )
        yield Transfer(load, require_all_responses)


def require_all_responses(output: str) -> None:
    """Check h2load's report, because it keeps no response and exits with 0 after errors. TLS detects a wrong byte."""
    expected = ("Application protocol: h2", " 0 failed, 0 errored", f"({JOB_BYTES}) data")
    if not all(text in output for text in expected):
        raise WrongBytes(f"did not receive {JOB_BYTES} bytes over HTTP/2:\n{output}", subject="h2load")


@contextmanager
def _aria2(places: Places, data: Data, target: Path) -> Iterator[Transfer]:
    connections = ["--split=16", "--max-connection-per-server=16", "--min-split-size=1M"]
    options = ["--no-conf", "--file-allocation=none", "--max-overall-download-limit=25M", *connections]
    with servers.nginx(places.server, data.archive) as url:
        download = command("aria2c", *options, f"--dir={target}", f"{url}/0")
        yield Transfer(download, lambda _: require_same_files(data.archive, target))


@contextmanager
def _curl(places: Places, data: Data, target: Path, *, connections: int = 1) -> Iterator[Transfer]:
    """Divide the objects among one process for each connection. `curl --parallel` nearly stops virtual time."""
    options = ["--disable", "--no-progress-meter", "--fail", "--fail-early", "--remote-name-all"]
    with servers.nginx(places.server, data.objects) as url:
        urls = [f"{url}/{path.name}\n" for path in data.objects.iterdir()]
        url_file = data.folder / "urls"
        url_file.write_text("".join(urls), encoding="ascii")
        xargs = ["xargs", f"--arg-file={url_file}", "--max-procs=0", f"--max-args={len(urls) // connections}"]
        download = [*xargs, *command("curl", *options, "--output-dir", target)]
        yield Transfer(download, lambda _: require_same_files(data.objects, target))


RSYNC = Job("rsync", _rsync)
PULL = Job("the host's pull", host_jobs.pull)
DISTANT_PULL = Job("the host's pull from 20 ms away", host_jobs.pull, server_ms=20)

VIRTUAL_TIME_JOBS = (
    RSYNC,
    Job("serial curl over 1 ms", _curl, max_added_ms=3),
    Job("serial curl over 4 ms", _curl, round_trip_ms=4, max_added_ms=3),
    Job("parallel curl", partial(_curl, connections=30)),
)
"""The jobs that also run in virtual time. A program that waits busily, as Go programs do, would stop that clock."""

JOBS = (
    Job("pg_basebackup", _base_backup, POSTGRES),
    Job("restic backup", _restic_backup, POSTGRES),
    Job("restic restore", _restic_restore, POSTGRES),
    Job("HTTP/2", _http2),
    Job("aria2", _aria2),
    *VIRTUAL_TIME_JOBS,
    PULL,
    DISTANT_PULL,
    Job("the host's mounted store", host_jobs.mounted_store),
)
