"""Debian's docker-registry on loopback."""

from __future__ import annotations

import contextlib
import json
import signal
import socket

from testbed import debian
from testbed.apiserver.launch import Ports, end, start_program
from testbed.waiting import wait_until
from tests.apiserver.fixtures import needed


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def registry(folder):
    """Run a registry without TLS, and yield its port."""
    program, ports = needed("registry", lambda: debian.program("docker-registry")), Ports()
    storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
    config = folder / "registry.json"
    config.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": f"127.0.0.1:{ports.api}"}})
    )
    process = start_program([str(program), "serve", str(config)], folder / "registry.log")
    try:
        wait_until(lambda: is_listening(ports.api))
        yield ports.api
    finally:
        end([process], signal.SIGKILL)
        ports.release()
