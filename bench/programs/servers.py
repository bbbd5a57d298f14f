"""The servers that the services and jobs need. Each listens in one namespace of a rig, for the length of a block."""

from __future__ import annotations

import json
import signal
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from bench.programs.commands import AS_NOBODY, command
from netqos.rig.namespaces import Namespace, scratch_folder
from netqos.rig.processes import CommandFailed
from testbed.waiting import wait_until

_PORT = 8000
_REGISTRY_PORT = 5000
"""One of the ports whose downloads `node.hostIngress: auto` shapes."""

_NGINX = """
daemon off;
pid {scratch}/pid;
events {{}}
http {{
    access_log off;
    sendfile on;
    {temporary_paths}
    server {{
        root {root};
        {listen}
    }}
}}
"""


@contextmanager
def postgres(host: Namespace, folder: Path) -> Iterator[str]:
    """Run PostgreSQL on a data folder, and yield its URL."""
    url = f"postgresql://postgres@{host.address}:{_PORT}/postgres"
    settings = ["--unix_socket_directories=", "--fsync=off", "--autovacuum=off", "--jit=off"]
    server = command("postgres", "-D", folder, "-h", host.address, "-p", _PORT, *settings)
    with _serving(
        host, server, lambda: not host.run(command("pg_isready", "-d", url), check=False).returncode
    ):
        yield url


@contextmanager
def nginx(host: Namespace, root: Path, *, certificate: Path | None = None) -> Iterator[str]:
    """Serve a folder with HTTP/1.1, or with HTTP/2 over TLS if there is a certificate. Yield the folder's URL."""
    listen = f"listen {_PORT};"
    if certificate:
        listen = (
            f"listen {_PORT} ssl http2; ssl_certificate {certificate}; ssl_certificate_key {certificate};"
        )
    with scratch_folder("nginx") as scratch:
        modules = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = " ".join(f"{module}_temp_path {scratch};" for module in modules)
        config = scratch / "nginx.conf"
        text = _NGINX.format(scratch=scratch, temporary_paths=paths, root=root, listen=listen)
        config.write_text(text, encoding="utf-8")
        with _serving(host, command("nginx", "-e", "stderr", "-c", config), lambda: _is_listening(host)):
            yield f"{'https' if certificate else 'http'}://{host.address}:{_PORT}"


@contextmanager
def rsync(host: Namespace, root: Path) -> Iterator[str]:
    """Serve a folder with rsync's daemon, and yield its URL."""
    with scratch_folder("rsync") as scratch:
        config = scratch / "rsyncd.conf"
        settings = f"use chroot = no\nreverse lookup = no\nlog file = {scratch}/log\n[files]\npath = {root}\n"
        config.write_text(settings, encoding="utf-8")
        server = command("rsync", "--daemon", "--no-detach", f"--port={_PORT}", f"--config={config}")
        with _serving(host, server, lambda: _is_listening(host)):
            yield f"rsync://{host.address}:{_PORT}/files/"


@contextmanager
def restic(host: Namespace, repository: Path) -> Iterator[str]:
    """Serve a repository with restic's REST protocol, and yield its URL. Debian 12 has no rest-server, but rclone."""
    address = f"{host.address}:{_PORT}"
    server = command("rclone", "--config=", "serve", "restic", f"--addr={address}", repository)
    with _serving(host, server, lambda: _is_listening(host)):
        yield f"rest:http://{address}/"


@contextmanager
def webdav(host: Namespace, root: Path) -> Iterator[str]:
    """Serve a folder with WebDAV, and yield its URL."""
    address = f"{host.address}:{_PORT}"
    server = command("rclone", "--config=", "serve", "webdav", "--read-only", f"--addr={address}", root)
    with _serving(host, server, lambda: _is_listening(host)):
        yield f"http://{address}/"


@contextmanager
def registry(host: Namespace, storage: Path) -> Iterator[str]:
    """Run a registry for container images without TLS, and yield its address and port."""
    address = f"{host.address}:{_REGISTRY_PORT}"
    settings = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(storage)}},
        "http": {"addr": address, "relativeurls": True},
    }
    with scratch_folder("registry") as scratch:
        config = scratch / "registry.json"
        config.write_text(json.dumps(settings), encoding="utf-8")
        server = command("docker-registry", "serve", config)
        with _serving(host, server, lambda: _is_listening(host, _REGISTRY_PORT)):
            yield address


def _serving(
    host: Namespace, server: Sequence[str], is_ready: Callable[[], bool]
) -> AbstractContextManager[None]:
    return running(host, [*AS_NOBODY, *server], is_ready)


@contextmanager
def running(host: Namespace, server: Sequence[str], is_ready: Callable[[], bool]) -> Iterator[None]:
    """Run a program for the length of a block. Raises `CommandFailed` with its output if it ends before it is ready."""
    with tempfile.TemporaryFile("w+") as log:
        process = host.popen(server, stdout=log, stderr=log)
        try:
            wait_until(lambda: process.poll() is not None or is_ready())
            if process.returncode is not None:
                log.seek(0)
                raise CommandFailed(
                    f"exit status {process.returncode}: {log.read()}", subject=" ".join(server)
                )
            yield
        finally:
            process.send_signal(signal.SIGINT)  # PostgreSQL then leaves a folder that needs no recovery
            process.wait(timeout=30)


def _is_listening(host: Namespace, port: int = _PORT) -> bool:
    return bool(host.run(["ss", "--no-header", "--tcp", "--listening", "sport", str(port)]).stdout)
