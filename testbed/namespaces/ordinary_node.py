"""A node with what ordinary nodes have besides pods: a private NIC, and a NodePort whose pod is on another node."""

import contextlib

from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon
from netqos.rig.devices import batch
from netqos.rig.networks import FAMILIES, NODE, OUTSIDE, REMOTE_WIRE, SECOND_WIRE, WIRE
from netqos.rig.node import HostPod
from testbed.namespaces.eks_node import add_second_nic

NODE_PORT = 31000
OVERLAY_NODE_PORT = 31001


class ContainedDaemon(Daemon):
    """netqosd as in the default DaemonSet: without real-time priority, and alone in the only critical cgroup."""

    def __init__(self, rig, document, container):
        super().__init__(rig, document)
        self.rig = rig
        self.container = container

    @property
    def command(self):
        return self.container.joining(["setpriv", "--bounding-set=-sys_nice", *super().command])


@contextlib.contextmanager
def running_agent(rig, datapath, workloads, *, tx_bps, rx_bps, host_ingress="auto", **more):
    """Run netqosd as in the default DaemonSet, with the README's settings.

    `datapath` is a backend, or `ebpf-police`. `more` has further sections of the configuration.
    """
    backend, _, mode = datapath.partition("-")
    node = {"bandwidth": {"tx": tx_bps, "rx": rx_bps}, "hostIngress": host_ingress}
    with backend_sections(backend) as sections, contextlib.ExitStack() as stack:
        if mode:
            sections["backendOptions"][backend] |= {"egress": mode, "ingress": mode}
        container = HostPod("netqosd", rig.node)
        stack.callback(container.remove)
        document = {"node": node, "policy": {"enable": True}, "workloads": workloads, **sections, **more}
        daemon = ContainedDaemon(rig, document, container)
        status = daemon.start(timeout_s=120)
        stack.callback(daemon.kill)
        # A test that expects no loss or delay would also pass without a backend.
        assert status["backends"][backend]["state"] != "unavailable", status["backends"][backend]["findings"]
        yield daemon


def add_private_nic(rig, pods, *, jumbo_pods=()):
    """Add `up1` with an MTU of 9000, on which the pods reach `private_address`. Only `jumbo_pods` use that MTU."""
    add_second_nic(rig)
    routes = [
        f"route add {address} via {SECOND_WIRE.host(NODE, 6 if ':' in address else 4)}"
        for name in (*pods, *jumbo_pods)
        for address in rig.addresses(name)
    ]
    batch(rig.wire, ["link set wire1 mtu 9000", *routes])
    batch(rig.node, ["link set up1 mtu 9000"])
    for pod in map(rig.pod, jumbo_pods):
        batch(rig.node, [f"link set {pod.link} mtu 9000"])
        batch(pod, ["link set eth0 mtu 9000"])


def private_address(family):
    return SECOND_WIRE.host(OUTSIDE, family)


def add_node_ports(rig):
    """Forward two ports to the rig's remote node as kube-proxy does: directly, and over IPv4 through the overlay."""
    targets = [(NODE_PORT, family, REMOTE_WIRE.host(NODE, family)) for family in FAMILIES]
    lines = [
        "add table inet ports",
        "add chain inet ports in { type nat hook prerouting priority -100; }",
        "add chain inet ports out { type nat hook postrouting priority 100; }",
        "add rule inet ports out ct status dnat masquerade",
    ]
    for port, family, target in (*targets, (OVERLAY_NODE_PORT, 4, rig.remote.address)):
        ip = "ip" if family == 4 else "ip6"
        lines.append(
            f"add rule inet ports in {ip} daddr {WIRE.host(NODE, family)} th dport {port} dnat {ip} to {target}"
        )
    rig.node.run(["nft", "-f", "-"], text="\n".join([*lines, ""]))
