"""Run netqosd on a rig's node and query its status socket.

Each daemon keeps its configuration, socket, state and log in one folder.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from netqos.errors import NetqosError, Rejected
from netqos.model.levels import Level
from netqos.rig.node import Rig

Document = dict[str, Any]

DEADLINE_S = 120.0
"""How long a wait for a state may take. It ends a hang, and says nothing about speed."""


class NotReachable(NetqosError):
    """The status socket did not respond."""


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("netqos", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


class StatusClient:
    """A blocking JSON client for the status API that opens one connection per request."""

    def __init__(self, path: Path, *, timeout_s: float = 5) -> None:
        """Use the socket at `path`, which need not exist yet."""
        self.path = path
        self._timeout_s = timeout_s

    def get(self, path: str) -> Any:
        """Send a GET request, such as `/v1/status`, and return the decoded response."""
        return self.request("GET", path)

    def put(self, path: str, document: Mapping[str, object]) -> Any:
        """Send `document` in a PUT request and return the decoded response."""
        return self.request("PUT", path, document)

    def request(self, method: str, path: str, document: Mapping[str, object] | None = None) -> Any:
        """Return the decoded response.

        Raises `NotReachable` on a connection failure and `Rejected` unless the status is 2xx.
        """
        connection = _UnixConnection(self.path, self._timeout_s)
        try:
            body = None if document is None else json.dumps(document)
            connection.request(method, path, body, {"Content-Type": "application/json"} if body else {})
            response = connection.getresponse()
            status = response.status
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise NotReachable(str(error), subject=str(self.path)) from error
        finally:
            connection.close()
        if not 200 <= status < 300:
            raise Rejected(f"status {status}: {text.strip()}", subject=f"{method} {path}")
        return json.loads(text) if text.strip() else None

    def wait_until(self, path: str, accept: Any, *, timeout_s: float = DEADLINE_S) -> Any:
        """Poll every 20 ms and return the first response that `accept` approves, or raise `TimeoutError`."""
        last: object = "no response"
        end_s = time.monotonic() + timeout_s
        while time.monotonic() < end_s:
            try:
                last = self.get(path)
            except NotReachable as error:
                last = error
            else:
                if accept(last):
                    return last
            time.sleep(0.02)
        raise TimeoutError(f"{path} is not as expected after {timeout_s:.0f} s: {last}")


class DaemonFailed(NetqosError):
    """netqosd exited or did not become ready. The message includes the end of its log."""


@dataclass(frozen=True, slots=True)
class Paths:
    """The locations of one daemon's files."""

    folder: Path

    @property
    def config(self) -> Path:
        """The configuration file."""
        return self.folder / "netqos.yaml"

    @property
    def socket(self) -> Path:
        """The status socket."""
        return self.folder / "netqosd.sock"

    @property
    def state(self) -> Path:
        """The state directory, which persists across restarts."""
        return self.folder / "state"

    @property
    def net(self) -> Path:
        """The directory of the `node` and `pods` files."""
        return self.folder / "net"

    @property
    def log(self) -> Path:
        """The daemon's output, appended to across restarts."""
        return self.folder / "netqosd.log"


def workload(rig: Rig, name: str, level: Level, **more: object) -> Document:
    """Build the `workloads` entry for a rig pod, matched by its addresses or its cgroup."""
    host_pod = rig.host_pods.get(name)
    match = {"addresses": list(rig.addresses(name))} if host_pod is None else {"cgroup": host_pod.path}
    return {"name": name, "match": match, "level": level.name.lower(), **more}


def document(rig: Rig, levels: Mapping[str, Level], **more: object) -> Document:
    """Build a minimal configuration: 200M egress, 150M ingress, QoS enabled and the given pod levels."""
    return {
        "node": {"bandwidth": {"tx": "200M", "rx": "150M"}},
        "policy": {"enable": True},
        "workloads": [workload(rig, name, level) for name, level in levels.items()],
        **more,
    }


def complete_config(rig: Rig, paths: Paths, document: Mapping[str, Any]) -> Document:
    """Add the rig's uplinks and paths to a configuration. Metrics and Kubernetes default to off."""
    node = {"name": "rig", "uplinks": list(rig.uplinks), **document.get("node", {})}
    rig_paths = {"net": str(paths.net), "socket": str(paths.socket), "state": str(paths.state)}
    defaults = {"metrics": {"listen": None}, "kubernetes": {"enable": False}, "backends": ["tc"]}
    return {**defaults, **document, "node": node, "paths": {**rig_paths, **document.get("paths", {})}}


class Daemon:
    """A netqosd process that can be stopped and restarted with the same files."""

    def __init__(self, rig: Rig, document: Mapping[str, Any], *, folder: Path | None = None) -> None:
        """Write the configuration (as JSON, which is valid YAML) without starting the daemon."""
        self._rig = rig
        self.paths = Paths(folder or rig.folder)
        self.client = StatusClient(self.paths.socket)
        self._process: subprocess.Popen[bytes] | None = None
        self.configure(document)

    def configure(self, document: Mapping[str, Any]) -> None:
        """Replace the configuration file atomically. A running daemon reloads it."""
        text = json.dumps(complete_config(self._rig, self.paths, document), indent=1)
        replace_text(self.paths.config, text)

    @property
    def command(self) -> list[str]:
        """The command line of netqosd."""
        return [sys.executable, "-m", "netqos.cli.daemon", "--config", str(self.paths.config)]

    @property
    def pid(self) -> int:
        """The process ID of the daemon."""
        assert self._process is not None
        return self._process.pid

    def spawn(self, *, env: Mapping[str, str] | None = None) -> None:
        """Start the daemon without waiting for it."""
        with self.paths.log.open("ab") as log:
            self._process = self._rig.node.popen(
                self.command, stdout=log, stderr=log, env=env, own_sysfs=True
            )

    def start(self, *, timeout_s: float = DEADLINE_S, env: Mapping[str, str] | None = None) -> Document:
        """Start the daemon, wait for its first reconcile and return its status."""
        self.spawn(env=env)
        return self.wait_ready(timeout_s=timeout_s)

    def wait_ready(self, *, timeout_s: float = DEADLINE_S) -> Document:
        """Return the status after the first reconcile, even if sources are missing.

        Raises `DaemonFailed` on exit or timeout.
        """

        def is_ready(status: Document) -> bool:
            return bool(status["ready"] or status["passes"])

        end_s = time.monotonic() + timeout_s
        while time.monotonic() < end_s:
            self.check()
            with contextlib.suppress(TimeoutError):
                status: Document = self.client.wait_until("/v1/status", is_ready, timeout_s=0.2)
                return status
        raise DaemonFailed(
            f"not ready after {timeout_s:.0f} s; its log ends with\n{self.log_end()}", subject="netqosd"
        )

    def check(self) -> None:
        """Raise `DaemonFailed` unless the daemon is running."""
        if self._process is None or self._process.poll() is not None:
            code = None if self._process is None else self._process.returncode
            raise DaemonFailed(f"ended with {code}; its log ends with\n{self.log_end()}", subject="netqosd")

    def log_end(self, lines: int = 15) -> str:
        """Return the last lines of the log."""
        text = self.paths.log.read_text(encoding="utf-8", errors="replace") if self.paths.log.exists() else ""
        return "\n".join(text.splitlines()[-lines:])

    def signal(self, number: int) -> None:
        """Send a signal to the running process."""
        os.kill(self.pid, number)

    def stop(self, *, timeout_s: float = 10) -> int:
        """Send SIGTERM, wait, and return the exit code."""
        assert self._process is not None
        if self._process.poll() is None:
            self.signal(signal.SIGTERM)
        return self._process.wait(timeout=timeout_s)

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()


def replace_text(path: Path, text: str) -> None:
    """Replace a file atomically, so that a running program never reads it truncated."""
    temporary = path.with_suffix(".new")
    temporary.write_text(text, encoding="utf-8")
    temporary.rename(path)


@contextlib.contextmanager
def running(
    rig: Rig, document: Mapping[str, Any], *, env: Mapping[str, str] | None = None
) -> Iterator[Daemon]:
    """Run a ready daemon for the duration of the block."""
    daemon = Daemon(rig, document)
    daemon.start(env=env)
    try:
        yield daemon
    finally:
        daemon.stop()


def netqosctl(daemon: Daemon, arguments: Sequence[str]) -> list[str]:
    """Build a netqosctl command line that talks to `daemon`."""
    return [sys.executable, "-m", "netqos.cli.ctl", "--socket", str(daemon.paths.socket), *arguments]
