"""Turn a routed rig into a Cilium node: its devices and routes, and the programs of cilium.bpf.c."""

import contextlib
import ipaddress
import struct
from functools import partial
from pathlib import Path

from netqos.linux.ebpf.syscall import Map
from netqos.rig.bpffs import private_bpffs
from netqos.rig.devices import batch, mac
from netqos.rig.networks import FAMILIES, GATEWAY, PODS, REMOTE_POD, REMOTE_PODS, Network
from netqos.rig.node import Rig
from testbed.bpf.node import ifindex
from testbed.bpf.stand_ins import Programs

SOURCE = Path(__file__).with_name("cilium.bpf.c")
OVERLAY = "cilium_vxlan"
MTU = 1370
DENIED_PORT = 666


@contextlib.contextmanager
def cilium_node(object_file, pods, *, host_routing, **options):
    """Yield an IPv4 rig with Cilium `installed`. Without `host_routing`, the stack routes and masquerades."""
    network = Network(families=(4,), masquerade=not host_routing)
    with (
        Rig(pods=pods, network=network) as rig,
        installed(rig, object_file, host_routing=host_routing, **options),
    ):
        yield rig


@contextlib.contextmanager
def installed(
    rig,
    object_file,
    *,
    kind,
    host_routing=False,
    overlay=False,
    endpoint_routes=False,
    encrypt=None,
    netkit=False,
):
    """Install Cilium for the block, and yield a function that reloads it. Its defaults are `overlay` alone.

    `encrypt` builds a WireGuard tunnel on the rig and returns its device, or is `add_ipsec`. With `netkit`, the pods
    get such devices. The folder `rig.folder / "netns"` has the pods' namespaces.
    """
    _add_devices(rig, overlay=overlay)
    _move_pods(rig, endpoint_routes=endpoint_routes)
    for pod in rig.pods.values() if netkit else ():
        _replace_with_netkit(rig, pod)
    wireguard = encrypt(rig) if encrypt else None
    hooks = {
        (rig.uplink, "egress"): "to_netdev",
        (rig.uplink, "ingress"): "from_netdev",
        ("cilium_host", "egress"): "from_host",
        ("cilium_net", "ingress"): "to_host",
    }
    for pod in rig.pods.values():
        hooks[pod.link, "ingress"] = "from_container"
        hooks[pod.link, "egress"] = "to_container" if endpoint_routes else None
    if overlay:
        hooks |= {(OVERLAY, "egress"): "to_overlay", (OVERLAY, "ingress"): "from_overlay"}
    if wireguard:
        hooks |= {(wireguard, hook): "on_wireguard" for hook in ("ingress", "egress")}
    with private_bpffs() as bpffs, contextlib.closing(Programs(object_file, bpffs)) as cni:
        devices = (rig.uplink, OVERLAY if overlay else None, wireguard, "cilium_net" * (encrypt is add_ipsec))
        _configure(rig, cni, (host_routing, endpoint_routes), devices)
        if overlay:
            cni.attach(rig.wire, "from_overlay", (OVERLAY, "ingress"), kind)
        for place, program in hooks.items():
            if program:
                cni.attach(
                    rig.node, program, place, "netkit" if netkit and program == "from_container" else kind
                )
        yield partial(_reload, rig, cni, hooks, kind)


def add_ipsec(rig):
    """Carry the pods' IPv4 traffic with the remote pod in ESP's tunnel mode. The node encrypts only marked packets."""
    ends = ((rig.node.address, PODS.v4), (rig.wire.address, REMOTE_PODS.v4))
    for (sender, senders), (receiver, receivers) in (ends, ends[::-1]):
        tunnel = f"src {sender} dst {receiver} proto esp"
        policy = f"xfrm policy add src {senders} dst {receivers} dir out"
        is_from_node = sender == rig.node.address
        for namespace in (rig.node, rig.wire):
            namespace.run([*f"ip xfrm state add {tunnel} spi 256 mode tunnel enc cipher_null".split(), ""])
        batch(
            rig.node if is_from_node else rig.wire,
            [f"{policy}{' mark 0xe00' * is_from_node} tmpl {tunnel} mode tunnel"],
        )
    batch(
        rig.node, [f"xfrm policy add dir {way} tmpl proto esp mode tunnel level use" for way in ("in", "fwd")]
    )
    batch(rig.wire, ["xfrm policy add dir in tmpl proto esp mode tunnel level use"])


def _replace_with_netkit(rig, pod):
    """Give a pod a netkit pair in its default mode, which has no MAC addresses. The kernel names the peer."""
    batch(rig.node, [f"link del {pod.link}", f"link add {pod.link} type netkit", f"link set {pod.link} up"])
    batch(rig.node, [f"link set nk0 netns {pod.name} name eth0"])
    batch(
        pod, [f"link set eth0 mtu {MTU} up", f"addr add {pod.address} dev eth0", "route add default dev eth0"]
    )


def _reload(rig, cni, hooks, kind):
    """Treat the hooks as attachSKBProgram() and detachSKBProgram() do.

    A tcx link keeps its position. Every filter is deleted, whoever owns it, unless Cilium has one on that hook.
    """
    for (device, hook), program in hooks.items():
        if program and kind == "clsact":
            cni.attach(rig.node, program, (device, hook), kind)
        else:
            rig.node.run(["tc", "filter", "del", "dev", device, hook], check=False)


def _add_devices(rig, *, overlay):
    """Route the pods' subnets through cilium_host, and put the remote pod on the wire."""
    lines = ["link add cilium_host type veth peer name cilium_net"]
    lines += [f"link set {device} arp off up" for device in ("cilium_host", "cilium_net")]
    remote = []
    if overlay:
        lines += [f"link add {OVERLAY} type vxlan external dstport 8472", f"link set {OVERLAY} up"]
        remote += [
            f"link add {OVERLAY} mtu {MTU} type vxlan id 1 remote {rig.node.address} dstport 8472 nolearning",
            f"link set {OVERLAY} arp off up",
        ]
    for family in rig.network.families:
        router = PODS.host(GATEWAY, family)
        remote_pod = REMOTE_PODS.host(REMOTE_POD, family)
        lines += [f"addr add {router} dev cilium_host", f"route add {PODS.prefix(family)} dev cilium_host"]
        remote += [f"addr replace {remote_pod} dev lo"]
        if overlay:
            lines += [f"route add {REMOTE_PODS.prefix(family)} dev cilium_host"]
            remote += [f"route del {PODS.prefix(family)}"]
            remote += [
                f"route add {PODS.prefix(family)} dev {OVERLAY}" + f" src {remote_pod}" * (family == 4)
            ]
    batch(rig.node, lines)
    batch(rig.wire, remote)
    for namespace in (rig.node, rig.wire):
        devices = [
            line.split()[0].split("@")[0] for line in namespace.run(["ip", "-br", "link"]).stdout.splitlines()
        ]
        namespace.set_sysctls({f"net/ipv4/conf/{name}/rp_filter": 0 for name in ("all", "default", *devices)})


def _move_pods(rig, *, endpoint_routes):
    (rig.folder / "netns").mkdir()
    for name, pod in rig.pods.items():
        if not endpoint_routes:
            batch(rig.node, [f"route del {address}" for address in rig.addresses(name)])
        batch(pod, [f"link set eth0 mtu {MTU}"])
        (rig.folder / "netns" / name).symlink_to(pod.path)


def _configure(rig, cni, flags, devices):
    indexes = [ifindex(rig.node, device) if device else 0 for device in devices]
    remote_pod = [REMOTE_PODS.host(REMOTE_POD, family) for family in FAMILIES]
    addresses = b"".join(map(_key, (rig.node.address, rig.wire.address, *remote_pod)))
    Map(cni.descriptors["settings"]).set(bytes(4), struct.pack("=6I", *indexes, *flags) + addresses)
    for name, pod in rig.pods.items():
        macs = bytes.fromhex("".join(mac(end, rig.number(name)) for end in (0x20, 0x10)).replace(":", ""))
        endpoint = struct.pack("=I", ifindex(rig.node, pod.link)) + macs
        for address in rig.addresses(name):
            Map(cni.descriptors["endpoints"]).set(_key(address), endpoint)


def _key(address):
    """Return an address as read_header() gives it."""
    packed = ipaddress.ip_address(address).packed
    return packed if len(packed) == 4 else packed[2:4] + packed[14:]
