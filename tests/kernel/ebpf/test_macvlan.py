"""On macvlan, a pod's packet is charged once if it crosses the uplink, whichever way it takes through the node."""

import socket

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from tests.kernel.ebpf.shaped import node, pod, shaped

pytestmark = pytest.mark.kernel("veth", "bpf", "macvlan", "nft")

TX, RX = Direction
SHIM, TRANSLATED = "198.18.0.250", "198.18.0.251"
FRAME_BYTES = 1042


def exchange(sender, receiver, address, port):
    """Send ten datagrams, each of which is answered."""
    with receiver.entered():
        server = socket.socket(type=socket.SOCK_DGRAM)
    with server, sender.entered(), socket.socket(type=socket.SOCK_DGRAM) as client:
        server.bind((receiver.address, port))
        client.connect((address, port))
        for sock in (server, client):
            sock.settimeout(20)
        for _ in range(10):
            client.send(bytes(1000))
            server.sendto(*server.recvfrom(2000))
            assert len(client.recv(2000)) == 1000


def nat(namespace, hook, rule):
    chain = f"chain {hook} {{ type nat hook {hook} priority 0; {rule}; }}"
    namespace.run(["nft", "-f", "-"], text=f"table ip test {{\n{chain}\n}}\n")


def test_each_path_is_charged_once_and_local_traffic_never():
    with Rig(pods=("veth",)) as rig:
        first, second = (rig.add_pod(name, network=NETWORKS["macvlan"]) for name in ("first", "second"))
        lines = [
            f"link add shim link {rig.uplink} type macvlan mode bridge",
            f"addr add {SHIM}/32 dev shim",
            "link set shim up",
            f"route add {first.address} dev shim",
        ]
        rig.node.run(["ip", "-batch", "-"], text="\n".join(lines))
        rig.node.run(["sysctl", "-w", "net.ipv4.conf.all.arp_ignore=1", "net.ipv4.conf.all.arp_announce=2"])
        nat(rig.node, "prerouting", f"udp dport 7003 dnat to {first.address}")
        nat(rig.node, "postrouting", f"oifname shim udp dport 7003 snat to {SHIM}")
        # As for ipvlan in L3 mode, the source address is replaced while the packet keeps its socket.
        first.run(["ip", "addr", "add", f"{TRANSLATED}/32", "dev", "eth0"])
        nat(first, "postrouting", f"udp dport 7004 snat to {TRANSLATED}")
        pods = [pod(rig, name, Level.L2) for name in rig.pods]
        with shaped(rig, node(rig, pods)) as shaper:

            def frames():
                return [
                    shaper.passed_bytes(name, direction) // FRAME_BYTES
                    for name in ("first", "second")
                    for direction in Direction
                ]

            exchange(first, second, second.address, 7000)
            exchange(rig.node, first, first.address, 7001)
            assert frames() == [0, 0, 0, 0]
            assert shaper.datapath.host_ingress_bytes(0) < 5 * FRAME_BYTES
            assert not any(is_seen for _, is_seen in shaper.datapath.siblings().values())
            exchange(rig.wire, first, first.address, 7002)
            assert frames() == [10, 10, 0, 0]
            exchange(rig.wire, first, rig.node.address, 7003)
            assert frames() == [20, 20, 0, 0]
            exchange(first, rig.wire, rig.wire.address, 7004)
            assert frames() == [30, 30, 0, 0]
            assert shaper.passed_bytes("veth", RX) < FRAME_BYTES
            assert shaper.level_bytes(RX)[2] // FRAME_BYTES == 30
