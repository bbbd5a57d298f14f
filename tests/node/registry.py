"""Debian's docker-registry on a node's wire, so that containerd's pulls arrive through the uplink."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path

from testbed import debian
from testbed.node.pod_image import write_image
from testbed.node.real_node import RealNode, wait_until
from testbed.node.runtime import REGISTRY_HOSTS
from tests.apiserver.fixtures import needed

PORT = 5000


class Registry:
    """A running registry without TLS."""

    def __init__(self, node: RealNode, folder: Path) -> None:
        """Keep archives in `folder`."""
        self._wire = node.wire
        self._folder = folder
        self.host = f"{node.wire.address}:{PORT}"

    def publish(self, name: str, size: int) -> str:
        """Push the pods' image with `size` more random bytes, which no node has. Return its reference."""
        archive, reference = self._folder / f"{name}.tar", f"{self.host}/{name}:1"
        write_image(archive, {"padding": os.urandom(size)})
        options = ["--quiet", "--dest-tls-verify=false", "--dest-compress-level=1"]
        self._wire.run(["skopeo", "copy", *options, f"docker-archive:{archive}", f"docker://{reference}"])
        archive.unlink()
        return reference


@contextlib.contextmanager
def registry_on_wire(node: RealNode, folder: Path) -> Iterator[Registry]:
    """Run a registry from which the node may pull."""
    program = needed("registry", lambda: debian.program("docker-registry"))
    registry, config = Registry(node, folder), folder / "registry.json"
    storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
    config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": registry.host}}))
    hosts = node.machine.path(f"{REGISTRY_HOSTS}/{registry.host}/hosts.toml")
    hosts.parent.mkdir(parents=True, exist_ok=True)
    hosts.write_text(f'server = "http://{registry.host}"\n[host."http://{registry.host}"]\n')
    process = node.wire.popen([str(program), "serve", str(config)])
    try:
        wait_until(lambda: registry.host in node.wire.run(["ss", "-ltn"]).stdout, "the registry listens", 30)
        yield registry
    finally:
        process.kill()
        process.wait()
        hosts.unlink()
