"""Connect a rig's node and its wire by a tunnel that makes new packets."""

import base64
import contextlib
import fcntl
import json
import os
import select
import socket
import struct

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from pyroute2 import WireGuard

from netqos.model.inputs import Tunnel
from netqos.rig.devices import batch
from netqos.rig.networks import PODS, REMOTE_PODS
from testbed.bpf.node import ifindex
from tests.kernel.ebpf.shaped import REMOTE

TUNNEL, PORT, MTU = "tunnel0", 51820, 1420
_TUNSETIFF, _TUN_WITHOUT_HEADER = 0x400454CA, 0x1001


def tunnel_of(rig, kind):
    return Tunnel(name=TUNNEL, index=ifindex(rig.node, TUNNEL), mtu=MTU, kind=kind)


def sent_bytes(namespace, device):
    (link,) = json.loads(namespace.run(["ip", "-json", "-statistics", "link", "show", device]).stdout)
    return link["stats64"]["tx"]["bytes"]


def route_pods(rig):
    """Route the traffic between the node's pods and the remote pod through the tunnel."""
    batch(rig.node, [f"route add {REMOTE_PODS.v4} dev {TUNNEL}"])
    batch(rig.wire, [f"addr add {REMOTE} dev lo", f"route replace {PODS.v4} dev {TUNNEL} src {REMOTE}"])
    for pod in rig.pods.values():
        batch(pod, [f"link set eth0 mtu {MTU}"])


def add_wireguard(rig):
    def configure(private_key, peer_key, peer_address):
        private, public = (
            base64.b64encode(raw_key)
            for raw_key in (private_key.private_bytes_raw(), peer_key.public_bytes_raw())
        )
        peer = {"endpoint_addr": peer_address, "endpoint_port": PORT, "allowed_ips": ["0.0.0.0/0"]}
        WireGuard().set(TUNNEL, private_key=private, listen_port=PORT, peer={"public_key": public, **peer})

    keys = {end: X25519PrivateKey.generate() for end in (rig.node, rig.wire)}
    for end, other in ((rig.node, rig.wire), (rig.wire, rig.node)):
        batch(end, [f"link add {TUNNEL} mtu {MTU} type wireguard", f"link set {TUNNEL} up"])
        end.call(configure, keys[end], keys[other].public_key(), other.address)


@contextlib.contextmanager
def process_tunnel(rig, carrier=None):
    """Run a process at each end, which copies packets between a tun device and a UDP socket.

    `carrier` is the host-network pod in which the node's runs.
    """
    with contextlib.ExitStack() as stack:
        for end, other in ((rig.node, rig.wire), (rig.wire, rig.node)):
            batch(end, [f"tuntap add {TUNNEL} mode tun", f"link set {TUNNEL} mtu {MTU} up"])
            place = carrier if carrier and end is rig.node else end
            stack.callback(place.fork(_relay, other.address).kill)
        yield


def _relay(peer_address):
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, _TUNSETIFF, struct.pack("16sH", TUNNEL.encode(), _TUN_WITHOUT_HEADER))
    with socket.socket(type=socket.SOCK_DGRAM) as outer:
        outer.bind(("", PORT))
        while True:
            readable, _, _ = select.select([tun, outer], [], [])
            if tun in readable:
                outer.sendto(os.read(tun, 2000), (peer_address, PORT))
            if outer in readable:
                os.write(tun, outer.recv(2000))
