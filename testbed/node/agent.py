"""netqosd from the checkout, run as a service of a node with the default paths."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from netqos.rig.daemon import NotReachable, StatusClient, replace_text
from testbed.apiserver.client import Document
from testbed.node.real_node import RealNode
from testbed.node.runtime import Service

CONFIGURATION = "/etc/netqos/netqos.yaml"
NET = "/run/koordinator/net"
STATE = "/var/lib/netqos"
SOCKET = "/run/netqos/netqosd.sock"

_CONFINED = ("setpriv", "--bounding-set=-all,+net_admin,+bpf,+perfmon", "--inh-caps=-all", "--no-new-privs")
"""The command prefix that grants the capabilities of systemd/netqosd.service."""


class Agent(Service):
    """A netqosd service that can be started repeatedly."""

    def __init__(self, node: RealNode, document: Mapping[str, Any] | None = None) -> None:
        """Write the configuration without starting the daemon."""
        self._node = node
        self.client = StatusClient(node.machine.folder / SOCKET.lstrip("/"))
        command = [*_CONFINED, sys.executable, "-m", "netqos.cli.daemon", "--config", CONFIGURATION]
        super().__init__(node.machine, "netqosd", command, self._is_ready)
        self.configure(document or {})

    def configure(self, document: Mapping[str, Any]) -> None:
        """Atomically replace the configuration, adding the node's name and kubeconfig. JSON is valid YAML."""
        own: Document = {
            "node": {"name": self._node.name},
            "kubernetes": {"enable": True, "kubeconfig": str(self._node.server.access.kubeconfig)},
            "metrics": {"listen": "127.0.0.1:9469"},
        }
        text = json.dumps({**own, **document, "node": {**own["node"], **document.get("node", {})}}, indent=1)
        file = self._node.machine.path(CONFIGURATION)
        file.parent.mkdir(parents=True, exist_ok=True)
        replace_text(file, text)

    def ctl(self, *arguments: str) -> str:
        """Run netqosctl on the node and return its output. Raises `CommandFailed` on a non-zero exit code."""
        return self._node.machine.run([sys.executable, "-m", "netqos.cli.ctl", *arguments]).stdout

    def ask(self, *arguments: str) -> Document:
        """Run `netqosctl --json` and return the parsed output."""
        answer: Document = json.loads(self.ctl("--json", *arguments))
        return answer

    def metrics(self) -> str:
        """Scrape /metrics."""
        ask = ["busybox", "wget", "-q", "-O", "-", "http://127.0.0.1:9469/metrics"]
        return self._node.machine.run(ask).stdout

    def file(self, name: str) -> Path:
        """Return the path of the node or pods file, as seen from this process."""
        return self._node.machine.path(f"{NET}/{name}")

    def stop(self) -> int:
        """Send SIGTERM and return the exit code."""
        code = super().stop()
        self._machine.drop_unit(self._unit)
        return code

    def cleanup(self) -> None:
        """Uninstall: stop the daemon, run `netqosctl cleanup` and remove its folders."""
        self.stop()
        self.ctl("cleanup")
        self._machine.run(["rm", "-rf", "/etc/netqos", STATE, "/run/netqos", "/run/koordinator"])

    def _is_ready(self) -> bool:
        try:
            return bool(self.client.get("/v1/status")["ready"])
        except NotReachable:
            return False
