"""Turn a routed rig into a Cilium node: its devices and routes, and the programs of cilium.bpf.c."""

import contextlib
import socket
import struct

from netqos.linux.ebpf.syscall import Map
from netqos.rig.bpffs import private_bpffs
from netqos.rig.devices import batch, mac
from netqos.rig.networks import PODS, REMOTE_PODS, Network
from netqos.rig.node import Rig
from tests.kernel.ebpf.shaped import REMOTE
from tests.kernel.ebpf_path.node import ifindex
from tests.kernel.ebpf_path.stand_ins import Programs

OVERLAY = "cilium_vxlan"
ROUTER = PODS.host(1, 4)
"""The host's own address among the pods."""


@contextlib.contextmanager
def cilium_node(object_file, pods, *, kind, host_routing, overlay=False, encrypt=None):
    """Yield a rig. Without `host_routing`, the stack routes and masquerades.

    `encrypt` builds a WireGuard tunnel on the rig and returns its device. The folder `rig.folder / "netns"` has the
    pods' namespaces.
    """
    network = Network(families=(4,), masquerade=not host_routing)
    with Rig(pods=pods, network=network) as rig, private_bpffs() as bpffs:
        _add_devices(rig, overlay=overlay)
        wireguard = encrypt(rig) if encrypt else None
        with contextlib.closing(Programs(object_file, bpffs)) as cni:
            _configure(rig, cni, host_routing, (rig.uplink, OVERLAY if overlay else None, wireguard))
            hooks = [("from_container", rig.pod(name).link, "ingress") for name in pods]
            hooks += [("to_netdev", rig.uplink, "egress"), ("from_netdev", rig.uplink, "ingress")]
            hooks += [("from_host", "cilium_host", "egress")]
            if overlay:
                hooks += [("to_overlay", OVERLAY, "egress"), ("from_overlay", OVERLAY, "ingress")]
                cni.attach(rig.wire, "from_overlay", (OVERLAY, "ingress"), kind)
            if wireguard:
                hooks += [("on_wireguard", wireguard, hook) for hook in ("ingress", "egress")]
            for program, *place in hooks:
                cni.attach(rig.node, program, place, kind)
            yield rig


def _add_devices(rig, *, overlay):
    """Replace the routes to the pods' devices with one through cilium_host."""
    lines = ["link add cilium_host type veth peer name cilium_net"]
    lines += [f"link set {one} arp off up" for one in ("cilium_host", "cilium_net")]
    lines += [f"addr add {ROUTER} dev cilium_host", f"route add {PODS.v4} dev cilium_host src {ROUTER}"]
    remote = [f"addr replace {REMOTE} dev lo"]
    (rig.folder / "netns").mkdir()
    for name, pod in rig.pods.items():
        lines.append(f"route del {pod.address}")
        batch(pod, ["link set eth0 mtu 1370"])
        (rig.folder / "netns" / name).symlink_to(pod.path)
    if overlay:
        lines += [f"link add {OVERLAY} type vxlan external dstport 8472", f"link set {OVERLAY} up"]
        lines += [f"route add {REMOTE_PODS.v4} dev cilium_host src {ROUTER}"]
        remote += [
            f"link add {OVERLAY} mtu 1370 type vxlan id 1 remote {rig.node.address} dstport 8472 nolearning",
            f"link set {OVERLAY} arp off up",
            f"route replace {PODS.v4} dev {OVERLAY} src {REMOTE}",
        ]
    batch(rig.node, lines)
    batch(rig.wire, remote)
    for namespace in (rig.node, rig.wire):
        devices = [
            line.split()[0].split("@")[0] for line in namespace.run(["ip", "-br", "link"]).stdout.splitlines()
        ]
        namespace.set_sysctls({f"net/ipv4/conf/{one}/rp_filter": 0 for one in ("all", "default", *devices)})


def _configure(rig, cni, host_routing, devices):
    indexes = [ifindex(rig.node, one) if one else 0 for one in devices]
    addresses = b"".join(map(socket.inet_aton, (rig.node.address, rig.wire.address, REMOTE)))
    Map(cni.descriptors["settings"]).set(bytes(4), struct.pack("=4I", *indexes, host_routing) + addresses)
    for name, pod in rig.pods.items():
        macs = bytes.fromhex("".join(mac(end, rig.number(name)) for end in (0x20, 0x10)).replace(":", ""))
        endpoint = struct.pack("=I", ifindex(rig.node, pod.link)) + macs
        Map(cni.descriptors["endpoints"]).set(socket.inet_aton(pod.address), endpoint)
