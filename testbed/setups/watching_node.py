"""A node that watches a real API server through a fault proxy."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from netqos.rig.daemon import Daemon
from netqos.rig.namespaces import scratch_folder
from netqos.rig.node import Rig
from testbed.apiserver.crds import install_crd
from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.apiserver.programs import find_programs
from testbed.apiserver.server import ApiServer
from testbed.faults.proxy import FaultProxy
from testbed.faults.relay import Relay

EGRESS = "koordinator.sh/egress-bandwidth"

_CLASS = re.compile(r"^class htb (\w+:\w+) .*\bceil (\w+)", re.MULTILINE)
_ELEMENT = re.compile(r'\b(10\.88\.\d+\.\d+)(?: comment "[^"]*")? : "?(\w+:\w+)')
_MAP = ["nft", "list", "map", "inet", "netqos", "tx4"]
_TRIES = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class KubeNode:
    """A daemon in a rig, its API server, and the proxy between them."""

    kube: Kube
    rig: Rig
    proxy: FaultProxy
    daemon: Daemon

    def limits(self) -> Mapping[str, str]:
        """Return each address's ceiling in the kernel, retrying until the classes are stable during the read."""
        for _ in range(_TRIES):
            classes = self._classes()
            # A new agent has no table until it has read its Node.
            elements = dict(_ELEMENT.findall(self.rig.node.run(_MAP, check=False).stdout))
            if self._classes() == classes:
                return {address: classes.get(target, "no class") for address, target in elements.items()}
        raise RuntimeError("the classes never stopped changing")

    def wait(self, check: Callable[[], bool], timeout_s: float) -> float:
        """Return the seconds until `check` passes, or inf after `timeout_s`."""
        began_s = time.monotonic()
        while not check():
            if time.monotonic() - began_s > timeout_s:
                return float("inf")
            time.sleep(0.01)
        return time.monotonic() - began_s

    def _classes(self) -> Mapping[str, str]:
        return dict(_CLASS.findall(self._show(["tc", "class", "show", "dev", self.rig.uplink])))

    def _show(self, command: list[str]) -> str:
        return self.rig.node.run(command).stdout


@contextmanager
def cluster() -> Iterator[tuple[ApiServer, Kube]]:
    """Run a private API server."""
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder("bench"))
        server = ApiServer(find_programs(), folder / "apiserver")
        stack.callback(server.close)
        server.start()
        install_crd(server.admin)
        yield server, Kube(server.admin, "bench")


@contextmanager
def following_node(pods: int, *, more: Mapping[str, object] | None = None) -> Iterator[KubeNode]:
    """Run a node with `pods` pods, each limited to 10M. `more` extends the daemon's configuration."""
    with ExitStack() as stack:
        server, kube = stack.enter_context(cluster())
        rig = stack.enter_context(Rig(pods=("web",)))
        proxy = FaultProxy(server.access.url, server.access.ca_file, folder=rig.folder)
        stack.enter_context(proxy)
        stack.enter_context(Relay(rig, int(proxy.url.rpartition(":")[2])))
        kubeconfig = write_kubeconfig(
            rig.folder / "kubeconfig", proxy.url, proxy.ca_file, token=server.access.token
        )
        daemon = Daemon(rig, {**_document(kube, kubeconfig), **(more or {})})
        node = KubeNode(kube=kube, rig=rig, proxy=proxy, daemon=daemon)
        kube.create_pods(pods, annotations={EGRESS: "10M"})
        daemon.start(timeout_s=60)
        stack.callback(daemon.stop)
        expected = {f"10.88.{number >> 8}.{number & 255}": "10Mbit" for number in range(1, pods + 1)}
        if node.wait(lambda: node.limits() == expected, 30) == float("inf"):
            raise RuntimeError("the pods were not enforced within 30 s")
        yield node


def _document(kube: Kube, kubeconfig: Path) -> dict[str, object]:
    return {
        "node": {"name": kube.node, "bandwidth": {"tx": "900M", "rx": "800M"}},
        "policy": {"enable": True},
        "kubernetes": {"enable": True, "kubeconfig": str(kubeconfig)},
    }
