"""A real Kubernetes node: API server, containerd, kubelet and pods of a CNI, on an isolated machine.

    wire (198.18.0.1, outside) -- up0 (198.18.0.2, the node's uplink) -- node -- pods (10.88.0.0/16, by the CNI)

The API server runs outside the machine. Inside, it is reachable at the same address, 127.0.0.1, and as the Service
`kubernetes`. There is no scheduler or controller, so pods need a nodeName.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from netqos.errors import NetqosError
from netqos.rig.devices import NODE_MAC, WIRE_MAC, End, batch, create_veth, default_via, up_with
from netqos.rig.namespaces import Namespace, scratch_folder, sweep
from netqos.rig.networks import NODE, OUTSIDE, UPLINK, WIRE
from netqos.rig.node import sweep_cgroups
from testbed.apiserver.client import Api, ApiError
from testbed.apiserver.crds import install_crd
from testbed.apiserver.kube import NODES
from testbed.apiserver.server import ApiServer
from testbed.faults.relay import Relay
from testbed.node.branches import sweep_branches
from testbed.node.cni import NETWORKS, PODS, Network
from testbed.node.machine import Machine
from testbed.node.pod_image import write_image
from testbed.node.programs import NodePrograms
from testbed.node.runtime import Containerd, kubelet

NAME = "worker-1"
WIRE_DEVICE = "wire0"
READY_S = 60.0

_SERVICE = "10.0.0.1"  # the first of the API server's service range


class RealNode:
    """A context manager for one node. `folder` is removed with it."""

    name = NAME
    uplink = UPLINK

    def __init__(
        self,
        programs: NodePrograms,
        *,
        network: Network = NETWORKS["bridge"],
        accounts: bool = False,
        flags: Sequence[str] = (),
    ) -> None:
        """Prepare a node whose first pods use `network`.

        `accounts` enables ServiceAccount admission, which needs a controller that creates each namespace's account.
        `flags` go to kube-apiserver.
        """
        self._programs = programs
        self._network = network
        self._flags = ("--disable-admission-plugins=", *flags) if accounts else flags
        self._stack = ExitStack()
        self.folder = Path()

    def __enter__(self) -> RealNode:
        """Remove the leftovers of killed owners, then start the node. A failed start cleans up after itself."""
        sweep()
        sweep_cgroups()
        sweep_branches()
        try:
            self._start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """Remove everything."""
        self.close()

    def close(self) -> None:
        """Stop every process and remove the node. Safe to call twice."""
        self._stack.close()

    def _start(self) -> None:
        self.folder = self._stack.enter_context(scratch_folder("node"))
        self.wire = Namespace("wire", address=WIRE.host(OUTSIDE, 4), tied=True)
        self._stack.callback(self.wire.remove)
        self.node = Namespace("node", address=WIRE.host(NODE, 4), tied=True)
        self._stack.callback(self.node.remove)
        connect(self.wire, self.node)
        self.server = ApiServer(self._programs.apiserver, self.folder / "api", flags=self._flags)
        self._stack.callback(self.server.close)
        self.server.start()
        install_crd(self.server.admin)
        self._start_machine()
        self._wait_ready()

    def _start_machine(self) -> None:
        port = int(self.server.access.url.rpartition(":")[2])
        self._stack.enter_context(Relay(self, port))
        self.node.run(["nft", "-f", "-"], text=service_rules(port))
        disk = self.folder / "machine"
        disk.mkdir()
        self.machine = Machine(disk, self.node, hostname=NAME)
        self._stack.callback(self.machine.stop)
        self.machine.start()
        self.containerd = Containerd(self.machine)
        self.containerd.set_network(self._network)
        self.containerd.start()
        write_image(self.folder / "pod.tar")
        self.containerd.import_image(self.folder / "pod.tar")
        kubeconfig = self.server.access.kubeconfig
        self.kubelet = kubelet(
            self.machine, self._programs.kubelet, kubeconfig, node=NAME, address=self.node.address
        )
        self.kubelet.start()

    @property
    def api(self) -> Api:
        """The administrator's client."""
        return self.server.admin

    def set_network(self, network: Network) -> None:
        """Connect new pods with another CNI network. Delete existing pods first."""
        self.containerd.set_network(network)

    def _wait_ready(self) -> None:
        def is_ready() -> bool:
            conditions = self.api.get(f"{NODES}/{NAME}").get("status", {}).get("conditions", [])
            return {"type": "Ready", "status": "True"} in [
                {key: condition[key] for key in ("type", "status")} for condition in conditions
            ]

        wait_until(is_ready, "the node is Ready", READY_S)


def connect(wire: Namespace, node: Namespace) -> None:
    """Connect the node's uplink to the wire, and route the pod network through it."""
    for namespace in (wire, node):
        namespace.set_sysctls({"net/ipv6/conf/all/accept_dad": 0, "net/ipv6/conf/default/accept_dad": 0})
    node.set_sysctls({"net/ipv4/ip_forward": 1})
    create_veth(End(node, UPLINK, NODE_MAC), End(wire, WIRE_DEVICE, WIRE_MAC))
    pod_route = f"route add {PODS} via {node.address}"
    batch(wire, [*up_with(WIRE_DEVICE, [WIRE.with_length(OUTSIDE, 4)]), pod_route])
    batch(node, [*up_with(UPLINK, [WIRE.with_length(NODE, 4)]), default_via(wire.address)])


def service_rules(port: int) -> str:
    """Return nft rules that implement the `kubernetes` Service for the host network, as kube-proxy would."""
    return f"""table ip rig_services {{
    chain output {{
        type nat hook output priority -100;
        ip daddr {_SERVICE} tcp dport 443 dnat to 127.0.0.1:{port}
    }}
}}
"""


def add_service_for_pods(node: Namespace, port: int) -> None:
    """Make the `kubernetes` Service reachable from a node's pods, as kube-proxy would."""
    rules = f"""table ip rig_pod_services {{
    chain prerouting {{
        type nat hook prerouting priority -100;
        ip daddr {_SERVICE} tcp dport 443 dnat to 127.0.0.1:{port}
    }}
}}
"""
    node.set_sysctls({"net/ipv4/conf/all/route_localnet": 1})
    node.run(["nft", "-f", "-"], text=rules)


def wait_until(check: Callable[[], object], what: str, timeout_s: float, *, pause_s: float = 0.05) -> float:
    """Poll `check` until it is true, and return the seconds waited.

    Raises `NetqosError` naming `what` on a timeout. A `NetqosError` or `ApiError` from `check` counts as false.
    """
    began_s = time.monotonic()
    error: Exception | None = None
    while time.monotonic() - began_s < timeout_s:
        try:
            if check():
                return time.monotonic() - began_s
        except (NetqosError, ApiError) as caught:
            error = caught
        time.sleep(pause_s)
    raise NetqosError(f"timed out after {timeout_s:.0f} s {error or ''}".rstrip(), subject=what)
